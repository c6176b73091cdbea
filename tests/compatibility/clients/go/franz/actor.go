package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// actor is a transactional producer and its consumer, driven by the calls that actors.py lists.
type actor struct {
	bootstrap, name string
	client          *kgo.Client
	// session is nil for an actor without a group.
	session *kgo.GroupTransactSession
}

func serveActors(bootstrap string) {
	actors := map[string]*actor{}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, largestRequest)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		if actors[words[0]] == nil {
			actors[words[0]] = &actor{bootstrap: bootstrap, name: words[0]}
		}
		go actors[words[0]].answer(words[1], words[2:])
	}
}

func (a *actor) answer(call string, words []string) {
	if said, err := a.do(context.Background(), call, words); err != nil {
		fmt.Println(a.name, "error", strings.ReplaceAll(err.Error(), "\n", " "))
	} else {
		fmt.Println(a.name, "ok", strings.Join(said, " "))
	}
}

func (a *actor) do(ctx context.Context, call string, words []string) ([]string, error) {
	switch call {
	case "init":
		return nil, a.init(ctx, words[0], number(words[1]), words[2:])
	case "begin":
		return nil, a.client.BeginTransaction()
	case "send":
		return nil, a.send(ctx, words[0], words[1:])
	case "take":
		return a.take(ctx, number(words[0]))
	case "commit":
		return nil, a.end(ctx, kgo.TryCommit)
	case "abort":
		return nil, a.end(ctx, kgo.TryAbort)
	case "close":
		a.client.Close()
		return nil, nil
	case "read":
		return a.read(ctx, words[0], number(words[1]), number(words[2]), words[3], words[4])
	}
	return nil, fmt.Errorf("unknown call %q", call)
}

func number(word string) int {
	n, err := strconv.Atoi(word)
	if err != nil {
		panic(err)
	}
	return n
}

func (a *actor) options(own ...kgo.Opt) []kgo.Opt {
	return append(own, kgo.SeedBrokers(a.bootstrap), kgo.ClientID(a.name), kgo.RequestTimeoutOverhead(wait),
		kgo.AlwaysRetryEOF(), kgo.MetadataMinAge(poll), kgo.FetchMaxWait(500*time.Millisecond))
}

func (a *actor) init(ctx context.Context, id string, timeoutMs int, group []string) (err error) {
	options := a.options(kgo.TransactionalID(id), kgo.TransactionTimeout(time.Duration(timeoutMs)*time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if len(group) == 0 {
		a.client, err = kgo.NewClient(options...)
	} else if a.session, err = kgo.NewGroupTransactSession(joining(options, group[0], group[1], id)...); err == nil {
		a.client = a.session.Client()
	}
	if err == nil {
		_, _, err = a.client.ProducerID(ctx)
	}
	return err
}

func joining(options []kgo.Opt, topic, way, instance string) []kgo.Opt {
	options = append(options, kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.HeartbeatInterval(500*time.Millisecond))
	switch way {
	case "consumer":
		return append(options, kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer())
	case "static":
		return append(options, kgo.SessionTimeout(time.Minute), kgo.InstanceID(instance))
	}
	return append(options, kgo.SessionTimeout(6*time.Second))
}

func (a *actor) send(ctx context.Context, topic string, words []string) error {
	var records []*kgo.Record
	for _, word := range words {
		partition, value, _ := strings.Cut(word, ":")
		records = append(records, &kgo.Record{Topic: topic, Partition: int32(number(partition)), Value: []byte(value)})
	}
	return a.client.ProduceSync(ctx, records...).FirstErr()
}

func (a *actor) take(ctx context.Context, count int) (values []string, err error) {
	for len(values) < count && err == nil {
		fetches := a.session.PollRecords(ctx, count-len(values))
		fetches.EachRecord(func(record *kgo.Record) { values = append(values, string(record.Value)) })
		err = fetches.Err()
	}
	return values, err
}

func (a *actor) end(ctx context.Context, how kgo.TransactionEndTry) error {
	if a.session == nil {
		return a.client.EndTransaction(ctx, how)
	}
	committed, err := a.session.End(ctx, how)
	if err == nil && how == kgo.TryCommit && !committed {
		return errors.New("aborted instead: the member may have lost its partitions")
	}
	return err
}

func (a *actor) read(ctx context.Context, topic string, partition, start int, isolation, last string) ([]string, error) {
	level := kgo.ReadUncommitted()
	if isolation == "read_committed" {
		level = kgo.ReadCommitted()
	}
	from := map[string]map[int32]kgo.Offset{topic: {int32(partition): kgo.NewOffset().At(int64(start))}}
	reader, err := kgo.NewClient(
		a.options(kgo.ConsumePartitions(from), kgo.FetchIsolationLevel(level), kgo.FetchMaxPartitionBytes(200_000))...)
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	var got []string
	for {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		for _, record := range fetches.Records() {
			if string(record.Value) == last {
				return got, nil
			}
			got = append(got, fmt.Sprintf("%d:%s", record.Offset, record.Value))
		}
	}
}

// Share consumers of franz-go, driven by the calls that share/consumers.py lists.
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

const pollTime = 200 * time.Millisecond

var outcomes = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject}

type consumer struct {
	bootstrap, name string
	client          *kgo.Client
	held            []*kgo.Record
	// failures receives the errors of acknowledgements, which FlushAcks does not return.
	failures chan error
}

func main() {
	consumers := map[string]*consumer{}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		if consumers[words[0]] == nil {
			consumers[words[0]] = &consumer{bootstrap: os.Args[2], name: words[0], failures: make(chan error, 1000)}
		}
		go consumers[words[0]].respond(words[1], words[2:])
	}
}

func (c *consumer) respond(call string, words []string) {
	if result, err := c.run(call, words); err != nil {
		fmt.Println(c.name, "error", strings.ReplaceAll(err.Error(), "\n", " "))
	} else {
		fmt.Println(c.name, "ok", strings.Join(result, " "))
	}
}

func (c *consumer) run(call string, words []string) ([]string, error) {
	switch call {
	case "join":
		return nil, c.join(words[0], words[1], words[2])
	case "poll":
		return c.poll()
	case "acknowledge":
		for index, record := range c.held {
			record.Ack(outcomes[words[index]])
		}
		return nil, c.flush()
	case "renew":
		c.client.MarkAcks(kgo.AckRenew, c.held...)
		return nil, c.flush()
	case "close":
		c.client.Close()
		return nil, nil
	}
	return nil, fmt.Errorf("unknown call %q", call)
}

func (c *consumer) join(group, topic, maxRecords string) error {
	limit, err := strconv.Atoi(maxRecords)
	if err != nil {
		return err
	}
	c.client, err = kgo.NewClient(
		kgo.SeedBrokers(strings.Split(c.bootstrap, ",")...), kgo.ClientID(c.name), kgo.MetadataMinAge(pollTime),
		kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareMaxRecords(int32(limit)), kgo.ShareMaxRecordsStrict(),
		kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				c.failures <- err
			}
		}),
	)
	return err
}

func (c *consumer) poll() ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), pollTime)
	defer cancel()
	fetches := c.client.PollFetches(ctx)
	for _, failure := range fetches.Errors() {
		if !errors.Is(failure.Err, context.DeadlineExceeded) {
			return nil, failure.Err
		}
	}
	c.held = fetches.Records()
	var result []string
	for _, record := range c.held {
		result = append(result, fmt.Sprintf("%d:%d:%d:%s", record.Partition, record.Offset, record.DeliveryCount(), record.Value))
	}
	return result, nil
}

func (c *consumer) flush() error {
	err := c.client.FlushAcks(context.Background())
	for len(c.failures) > 0 {
		err = errors.Join(err, <-c.failures)
	}
	return err
}

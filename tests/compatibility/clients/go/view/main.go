// Reads views with franz-go. tests/features/views/clients.py describes the protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

func main() {
	for jobs := bufio.NewScanner(os.Stdin); jobs.Scan(); {
		job := strings.Fields(jobs.Text())
		ends := map[int32]int64{}
		for partition, end := range strings.Split(job[4], ",") {
			ends[int32(partition)], _ = strconv.ParseInt(end, 10, 64)
		}
		if err := read(job[0], job[1], job[2], job[3], ends); err != nil {
			log.Fatal(err)
		}
		fmt.Println("done")
	}
}

func read(topic, mode, group, isolation string, ends map[int32]int64) error {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.SASL(plain.Auth{User: os.Args[2], Pass: os.Args[3]}.AsMechanism()),
		kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxWait(50 * time.Millisecond), kgo.MetadataMinAge(100 * time.Millisecond),
		// franz-go reports and commits only the offsets of records that it has returned.
		kgo.KeepControlRecords(),
	}
	if isolation == "read_committed" {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if mode != "assign" {
		options = append(options, kgo.ConsumerGroup(group), kgo.DisableAutoCommit())
	}
	if mode == "consumer" {
		options = append(options, kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()

	for len(ends) > 0 {
		fetches := client.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(it *kgo.Record) {
			if it.Offset+1 >= ends[it.Partition] {
				delete(ends, it.Partition)
			}
			if it.Attrs.IsControl() {
				return
			}
			var headers []string
			for _, header := range it.Headers {
				headers = append(headers, header.Key+"="+string(header.Value))
			}
			fmt.Println(it.Partition, it.Offset, it.Timestamp.UnixMilli(), string(it.Key), string(it.Value), strings.Join(headers, ","))
		})
	}
	if mode == "assign" {
		return nil
	}
	return client.CommitUncommittedOffsets(context.Background())
}

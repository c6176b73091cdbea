package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(os.Args[1]),
		kgo.ShareGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[3]),
		kgo.ShareMaxRecords(10),
		kgo.ShareMaxRecordsStrict(),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				log.Println("not acknowledged:", err)
			}
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { log.Println(err) })
		fetches.EachRecord(func(record *kgo.Record) { record.Ack(process(record.Value)) })
		if err := client.FlushAcks(context.Background()); err != nil {
			log.Println(err)
		}
	}
}

func process(path []byte) kgo.AckStatus {
	if path == nil {
		return kgo.AckReject
	}
	file, err := os.Stat(string(path))
	if err != nil {
		return kgo.AckRelease
	}
	fmt.Println(string(path), file.Size())
	return kgo.AckAccept
}

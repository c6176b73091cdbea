package main

import (
	"crypto/rand"
	"encoding/binary"
	"hash/crc32"
	"log"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// The size of a batch's base offset and length, which the length does not include.
	batchPrefixBytes = 12
	crcPosition      = 17
	crcCoversFrom    = 21
	fetchBytes       = 1 << 20
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	tomorrow   = time.Now().Add(24 * time.Hour).UnixMilli()
)

// encodeBatch encodes records with random values. With keys, record n has key n modulo their number.
func encodeBatch(o options, first int) []byte {
	var records []byte
	value := make([]byte, o.size)
	for delta := range o.batch {
		rand.Read(value)
		record := kmsg.Record{OffsetDelta: int32(delta), Value: value}
		if o.keys > 0 {
			record.Key = []byte(strconv.Itoa((first + delta) % o.keys))
		}
		if o.scheduled {
			// The multiplier is coprime to the range, so due times are distinct and not in offset order.
			due := tomorrow + int64(first+delta)*2654435761%(24*time.Hour).Milliseconds()
			record.Headers = []kmsg.Header{{Key: "ottla-deliver-at", Value: strconv.AppendInt(nil, due, 10)}}
		}
		// A length of 0 takes one byte.
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		records = record.AppendTo(records)
	}
	now := time.Now().UnixMilli()
	batch := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, LastOffsetDelta: int32(o.batch - 1),
		FirstTimestamp: now, MaxTimestamp: now, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
		NumRecords: int32(o.batch), Records: records,
	}
	raw := batch.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[8:], uint32(len(raw)-batchPrefixBytes))
	binary.BigEndian.PutUint32(raw[crcPosition:], crc32.Checksum(raw[crcCoversFrom:], castagnoli))
	return raw
}

// produce writes the records with acks=all. Each producer has one batch in flight.
func produce(o options, leader string, producers int) result {
	began := time.Now()
	var running sync.WaitGroup
	for producer := range producers {
		running.Go(func() {
			c := dial(leader)
			for first := producer * o.batch; first < o.records; first += producers * o.batch {
				partitions := []kmsg.ProduceRequestTopicPartition{{Records: encodeBatch(o, first)}}
				request := &kmsg.ProduceRequest{
					Version: 9, Acks: -1, TimeoutMillis: int32(timeout.Milliseconds()),
					Topics: []kmsg.ProduceRequestTopic{{Topic: o.topic, Partitions: partitions}},
				}
				succeed("Produce", c.call(request).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode)
			}
		})
	}
	running.Wait()
	return result{Records: o.records, Seconds: time.Since(began).Seconds()}
}

// decodeBatches verifies and decodes the whole batches in a response, as every client does. It
// returns the number of records.
func decodeBatches(data []byte) int {
	count := 0
	for len(data) >= batchPrefixBytes {
		size := batchPrefixBytes + int(binary.BigEndian.Uint32(data[8:]))
		if size > len(data) {
			break
		}
		var batch kmsg.RecordBatch
		must(batch.ReadFrom(data[:size]))
		if uint32(batch.CRC) != crc32.Checksum(data[crcCoversFrom:size], castagnoli) {
			log.Fatalf("the batch at offset %d has a wrong CRC", batch.FirstOffset)
		}
		for rest := batch.Records; len(rest) > 0; count++ {
			length, lengthBytes := binary.Varint(rest)
			end := lengthBytes + int(length)
			var record kmsg.Record
			must(record.ReadFrom(rest[:end]))
			rest = rest[end:]
		}
		data = data[size:]
	}
	return count
}

// consume reads the whole partition with Fetch, repeatedly, until the time is up.
func consume(o options, leader string) result {
	c := dial(leader)
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.PartitionMaxBytes = fetchBytes
	request := kmsg.NewPtrFetchRequest()
	request.Version, request.MaxWaitMillis, request.MinBytes = 12, 500, 1
	request.Topics = []kmsg.FetchRequestTopic{{Topic: o.topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}

	began, total := time.Now(), 0
	for time.Since(began) < o.duration {
		request.Topics[0].Partitions[0].FetchOffset = int64(total % o.records)
		response := c.call(request).(*kmsg.FetchResponse)
		succeed("Fetch", response.ErrorCode)
		fetched := response.Topics[0].Partitions[0]
		succeed("Fetch", fetched.ErrorCode)
		total += decodeBatches(fetched.RecordBatches)
	}
	return result{Records: total, Seconds: time.Since(began).Seconds()}
}

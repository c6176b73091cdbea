// The load generator of benches/queues. It sends raw requests for a topic with one partition, so
// that a client library does not limit the rate, and prints its result as JSON.
//
//	fill     produce -records records with -workers producers
//	work     accept a backlog of -records records with -workers members of a new share group
//	live     the same, while one producer writes the records
//	first    time a new share group's first record
//	behind   write -records records that wait while a member polls, and time a ready record behind them
//	ready    time a new member's first record behind such a backlog
//	consume  read a topic of -records records with Fetch, repeatedly
package main

import (
	"encoding/json"
	"flag"
	"log"
	"os"
	"time"
)

type options struct {
	bootstrap, topic, group                     string
	records, size, batch, keys, workers, perAck int
	work, warmup, duration                      time.Duration
	release                                     int
	scheduled                                   bool
}

type result struct {
	Records       int     `json:"records"`
	Seconds       float64 `json:"seconds"`
	RecordsPerAck float64 `json:"records_per_ack"`
}

func main() {
	var o options
	flag.StringVar(&o.bootstrap, "bootstrap", "", "the address of one broker")
	flag.StringVar(&o.topic, "topic", "", "a topic with one partition")
	flag.StringVar(&o.group, "group", "", "the share group")
	flag.IntVar(&o.records, "records", 0, "the number of records in the topic, a multiple of -batch")
	flag.IntVar(&o.size, "size", 100, "bytes per value")
	flag.IntVar(&o.batch, "batch", 1, "records per produced batch")
	flag.IntVar(&o.keys, "keys", 0, "the number of keys; needs one producer, and -work checks their order")
	flag.IntVar(&o.workers, "workers", 1, "the number of members or producers")
	flag.IntVar(&o.perAck, "per-ack", 1, "the maximum number of records per fetch and acknowledgement")
	flag.DurationVar(&o.work, "work", 0, "the processing time of a record")
	flag.DurationVar(&o.duration, "duration", 5*time.Second, "the time limit of work, live, behind, ready and consume")
	flag.DurationVar(&o.warmup, "warmup", 0, "the time before work counts records; the backlog must outlast the run")
	flag.BoolVar(&o.scheduled, "scheduled", false, "schedule each record for a different time, at least a day ahead")
	flag.IntVar(&o.release, "release", 0, "the number of records that behind releases first")
	flag.Parse()
	if o.bootstrap == "" || o.topic == "" {
		log.Fatal("-bootstrap and -topic are required")
	}

	leader, _ := findLeader(dial(o.bootstrap), o.topic)
	var measured result
	switch flag.Arg(0) {
	case "fill":
		measured = produce(o, leader, o.workers)
	case "work":
		measured = work(o, func() {})
	case "live":
		measured = work(o, func() { produce(o, leader, 1) })
	case "first":
		measured = firstRecord(o)
	case "behind":
		measured = behind(o, leader)
	case "ready":
		began := time.Now()
		measured = join(o).awaitReady(began)
	case "consume":
		measured = consume(o, leader)
	default:
		log.Fatal("the last argument must be fill, work, live, first, behind, ready or consume")
	}
	must(json.NewEncoder(os.Stdout).Encode(measured))
}

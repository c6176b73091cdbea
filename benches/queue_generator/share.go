package main

import (
	"crypto/rand"
	"encoding/base64"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	recordLimitMode = 1
	closeEpoch      = -1
)

var (
	accept, release = []int8{1}, []int8{2}
	// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
	coordinatorErrors = []int16{14, 15, 16}
)

type acquiredRange = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// A member of a share group, with a session on the leader of the topic's only partition.
type member struct {
	options
	id                  string
	topicID             [16]byte
	coordinator, leader *connection
	sessionEpoch        int32
	// The ranges that the next request acknowledges, and how.
	held    []acquiredRange
	outcome []int8
}

// join sends heartbeats at the interval that the coordinator asks for, until it has an assignment.
func join(o options) *member {
	var id [16]byte
	rand.Read(id[:])
	bootstrap := dial(o.bootstrap)
	defer bootstrap.socket.Close()
	leader, topicID := findLeader(bootstrap, o.topic)
	m := &member{options: o, id: base64.RawURLEncoding.EncodeToString(id[:]), topicID: topicID, leader: dial(leader)}
	m.outcome = accept

	heartbeat := &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: o.group, MemberID: m.id, SubscribedTopicNames: []string{o.topic},
	}
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); {
		if m.coordinator == nil {
			find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: o.group}
			found := bootstrap.call(find).(*kmsg.FindCoordinatorResponse)
			if slices.Contains(coordinatorErrors, found.ErrorCode) {
				time.Sleep(100 * time.Millisecond)
				continue
			}
			succeed("FindCoordinator", found.ErrorCode)
			m.coordinator = dial(hostPort(found.Host, found.Port))
		}
		response := m.coordinator.call(heartbeat).(*kmsg.ShareGroupHeartbeatResponse)
		if slices.Contains(coordinatorErrors, response.ErrorCode) {
			m.coordinator.socket.Close()
			m.coordinator = nil
			time.Sleep(100 * time.Millisecond)
			continue
		}
		succeed("ShareGroupHeartbeat", response.ErrorCode)
		if response.Assignment != nil && len(response.Assignment.TopicPartitions) > 0 {
			return m
		}
		heartbeat.MemberEpoch, heartbeat.SubscribedTopicNames = response.MemberEpoch, nil
		time.Sleep(time.Duration(response.HeartbeatIntervalMillis) * time.Millisecond)
	}
	log.Fatalf("no assignment in group %s", o.group)
	return nil
}

// fetch acknowledges the records of the previous fetch and acquires more, in one request.
func (m *member) fetch() []acquiredRange {
	var partition kmsg.ShareFetchRequestTopicPartition
	for _, held := range m.held {
		partition.AcknowledgementBatches = append(partition.AcknowledgementBatches,
			kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: held.FirstOffset, LastOffset: held.LastOffset, AcknowledgeTypes: m.outcome,
			})
	}
	response := m.leader.call(&kmsg.ShareFetchRequest{
		Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: m.sessionEpoch,
		MaxWaitMillis: 500, MinBytes: 1, MaxBytes: fetchBytes,
		MaxRecords: int32(m.perAck), BatchSize: int32(m.perAck), ShareAcquireMode: recordLimitMode,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: m.topicID, Partitions: []kmsg.ShareFetchRequestTopicPartition{partition}}},
	}).(*kmsg.ShareFetchResponse)
	succeed("ShareFetch", response.ErrorCode)
	m.sessionEpoch++
	m.held = nil
	for _, topic := range response.Topics {
		for _, fetched := range topic.Partitions {
			succeed("ShareFetch", fetched.ErrorCode)
			succeed("an acknowledgement", fetched.AcknowledgeErrorCode)
			m.held = fetched.AcquiredRecords
		}
	}
	return m.held
}

// leave acknowledges the held records, closes the session and leaves the group.
func (m *member) leave() {
	if m.sessionEpoch > 0 {
		request := &kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: closeEpoch}
		var partition kmsg.ShareAcknowledgeRequestTopicPartition
		for _, held := range m.held {
			partition.AcknowledgementBatches = append(partition.AcknowledgementBatches,
				kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
					FirstOffset: held.FirstOffset, LastOffset: held.LastOffset, AcknowledgeTypes: m.outcome,
				})
		}
		if len(m.held) > 0 {
			partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{partition}
			request.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: m.topicID, Partitions: partitions}}
		}
		response := m.leader.call(request).(*kmsg.ShareAcknowledgeResponse)
		succeed("ShareAcknowledge", response.ErrorCode)
		for _, topic := range response.Topics {
			for _, acknowledged := range topic.Partitions {
				succeed("an acknowledgement", acknowledged.ErrorCode)
			}
		}
	}
	m.coordinator.call(&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: m.group, MemberID: m.id, MemberEpoch: closeEpoch})
}

// firstRecord measures the time from a new member's first connection to its first record.
func firstRecord(o options) result {
	began := time.Now()
	m := join(o)
	for len(m.fetch()) == 0 {
		if time.Since(began) > timeout {
			log.Fatal("no record was delivered")
		}
	}
	elapsed := time.Since(began)
	m.leave()
	return result{Records: 1, Seconds: elapsed.Seconds()}
}

// A pass is one group's run through the backlog. It ends with the last record, or at the deadline.
type pass struct {
	options
	began                       time.Time
	processed, fetched, fetches atomic.Int64
	// The time from the start until the last record was processed.
	drainedAfter atomic.Int64
	// The number of processed records of each key.
	perKey []atomic.Int64
}

func (p *pass) isOver() bool {
	return p.drainedAfter.Load() > 0 || time.Since(p.began) > p.duration
}

func (p *pass) isMeasuring() bool {
	return time.Since(p.began) >= 0 && !p.isOver()
}

func (p *pass) count(records int64) {
	if p.isMeasuring() && p.processed.Add(records) == int64(p.records) {
		p.drainedAfter.Store(int64(time.Since(p.began)))
	}
}

// process simulates the work on one record, and checks that its key's earlier records are done.
func (p *pass) process(offset int64) {
	keys := int64(p.keys)
	if keys > 0 && p.perKey[offset%keys].Load() != offset/keys {
		log.Fatalf("offset %d overtook an earlier record of its key", offset)
	}
	if !p.isOver() {
		time.Sleep(p.work)
		p.count(1)
	}
	if keys > 0 {
		p.perKey[offset%keys].Add(1)
	}
}

func (p *pass) run(m *member) {
	for !p.isOver() {
		ranges := m.fetch()
		if len(ranges) > 0 {
			p.fetches.Add(1)
		}
		for _, acquired := range ranges {
			if acquired.DeliveryCount != 1 {
				log.Fatalf("offset %d was delivered again", acquired.FirstOffset)
			}
			records := acquired.LastOffset - acquired.FirstOffset + 1
			p.fetched.Add(records)
			if p.work == 0 {
				p.count(records)
				continue
			}
			for offset := acquired.FirstOffset; offset <= acquired.LastOffset; offset++ {
				p.process(offset)
			}
		}
	}
}

// work runs one pass. The clock starts when all members have joined, and then `alongside` is called.
func work(o options, alongside func()) result {
	members := make([]*member, o.workers)
	var running sync.WaitGroup
	for index := range members {
		running.Go(func() { members[index] = join(o) })
	}
	running.Wait()

	p := &pass{options: o, began: time.Now().Add(o.warmup), perKey: make([]atomic.Int64, o.keys)}
	for _, m := range members {
		running.Go(func() {
			p.run(m)
			m.leave()
		})
	}
	alongside()
	running.Wait()

	elapsed := o.duration
	if drained := p.drainedAfter.Load(); drained > 0 {
		elapsed = time.Duration(drained)
	}
	perAck := float64(p.fetched.Load()) / float64(max(p.fetches.Load(), 1))
	return result{Records: int(p.processed.Load()), Seconds: elapsed.Seconds(), RecordsPerAck: perAck}
}

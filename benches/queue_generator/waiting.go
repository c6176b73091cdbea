package main

import "time"

// pollBehind fetches once, and marks the backlog's records for release. It returns their number,
// and whether a record behind the backlog arrived.
func (m *member) pollBehind() (released int, arrived bool) {
	for _, acquired := range m.fetch() {
		if acquired.LastOffset >= int64(m.records) {
			m.outcome = accept
			return released, true
		}
		released += int(acquired.LastOffset - acquired.FirstOffset + 1)
	}
	m.outcome = release
	return released, false
}

// awaitReady polls until a record behind the backlog arrives. The result has no records if the time is up.
func (m *member) awaitReady(began time.Time) result {
	defer m.leave()
	for time.Since(began) < m.duration {
		if _, arrived := m.pollBehind(); arrived {
			return result{Records: 1, Seconds: time.Since(began).Seconds()}
		}
	}
	return result{Seconds: m.duration.Seconds()}
}

// behind writes a backlog while a member polls, and then times a ready record from its Produce request.
func behind(o options, leader string) result {
	m := join(o)
	m.fetch()
	releasesDone, sent := make(chan struct{}), make(chan time.Time, 1)
	go func() {
		produce(o, leader, o.workers)
		<-releasesDone
		sent <- time.Now()
		produce(options{topic: o.topic, records: 1, batch: 1, size: o.size}, leader, 1)
	}()

	// A broker that stalls does not deliver the whole backlog.
	for left, progressed := o.release, time.Now(); left > 0 && time.Since(progressed) < o.duration; {
		if released, _ := m.pollBehind(); released > 0 {
			left, progressed = left-released, time.Now()
		}
	}
	close(releasesDone)

	for len(sent) == 0 {
		if _, arrived := m.pollBehind(); arrived {
			defer m.leave()
			return result{Records: 1, Seconds: time.Since(<-sent).Seconds()}
		}
	}
	return m.awaitReady(<-sent)
}

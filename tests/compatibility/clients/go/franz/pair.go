package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// login is how a client connects. What it does not need is empty.
type login struct {
	Bootstrap, Ca, Cert, Key, Mechanism, User, Password, Token string
}

type pairRequest struct {
	Do, Topic, Group string
	Config           login
	Values           []string
	Count            int
}

// pair is a producer and a member of a group with the same login: see secured/pairs.py.
type pair struct {
	options            []kgo.Opt
	topic, group       string
	producer, consumer *kgo.Client
}

func (p *pair) do(request pairRequest) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	switch request.Do {
	case "open":
		return nil, p.open(ctx, request)
	case "send":
		return nil, p.send(ctx, request.Values)
	case "receive":
		return p.receive(ctx, request.Count)
	case "leave":
		p.leave()
		return nil, nil
	}
	return nil, fmt.Errorf("unknown call %q", request.Do)
}

func (l login) options() ([]kgo.Opt, error) {
	options := []kgo.Opt{kgo.SeedBrokers(l.Bootstrap)}
	mechanisms := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: l.User, Pass: l.Password}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: l.User, Pass: l.Password}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: l.User, Pass: l.Password}.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: l.Token}.AsMechanism(),
	}
	if l.Mechanism != "" {
		options = append(options, kgo.SASL(mechanisms[l.Mechanism]))
	}
	if l.Ca == "" {
		return options, nil
	}
	authority, err := os.ReadFile(l.Ca)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if l.Cert != "" {
		own, err := tls.LoadX509KeyPair(l.Cert, l.Key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{own}
	}
	return append(options, kgo.DialTLSConfig(config)), nil
}

func (p *pair) open(ctx context.Context, request pairRequest) (err error) {
	p.topic, p.group = request.Topic, request.Group
	if p.options, err = request.Config.options(); err != nil {
		return err
	}
	if p.producer, err = kgo.NewClient(p.options...); err != nil {
		return err
	}
	// A producer would repeat a refused login until its records time out.
	return p.producer.Ping(ctx)
}

func (p *pair) send(ctx context.Context, values []string) error {
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: p.topic, Value: []byte(value)})
	}
	return p.producer.ProduceSync(ctx, records...).FirstErr()
}

func (p *pair) receive(ctx context.Context, count int) (got []string, err error) {
	if p.consumer == nil {
		member := []kgo.Opt{
			kgo.ConsumerGroup(p.group), kgo.ConsumeTopics(p.topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
			kgo.DisableAutoCommit(), kgo.FetchMaxWait(50 * time.Millisecond),
		}
		if p.consumer, err = kgo.NewClient(append(member, p.options...)...); err != nil {
			return nil, err
		}
	}
	for len(got) < count {
		fetches := p.consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		fetches.EachRecord(func(record *kgo.Record) { got = append(got, string(record.Value)) })
	}
	return got, p.consumer.CommitUncommittedOffsets(ctx)
}

func (p *pair) leave() {
	for _, client := range []*kgo.Client{p.producer, p.consumer} {
		if client != nil {
			client.Close()
		}
	}
	*p = pair{}
}

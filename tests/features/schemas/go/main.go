// Serializes and deserializes orders with franz-go's sr package. serializers.py describes the protocol.
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/sr"
)

type record struct {
	Value  []byte `json:"value"`
	Header []byte `json:"header"`
}

type request struct {
	Call, Topic, Schema string
	URLs                []string
	Type                sr.SchemaType
	Reference           struct{ Name, Subject, Schema string }
	InHeader            bool `json:"in_header"`
	Orders              []json.RawMessage
	Records             []record
}

var (
	ctx     = context.Background()
	framing = new(sr.ConfluentHeader)
)

// must ends the request, because every error is reported in the same way.
func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func write(client *sr.Client, r request) (records []record) {
	customer := must(client.CreateSchema(ctx, r.Reference.Subject, sr.Schema{Schema: r.Reference.Schema, Type: r.Type}))
	references := []sr.SchemaReference{{Name: r.Reference.Name, Subject: customer.Subject, Version: customer.Version}}
	schema := sr.Schema{Schema: r.Schema, Type: r.Type, References: references}
	registered := must(client.CreateSchema(ctx, r.Topic+"-value", schema))
	codec := newCodec(client, registered.Schema)
	for _, order := range r.Orders {
		payload, index := codec.encode(order)
		if r.InHeader {
			records = append(records, record{payload, must(framing.AppendEncodeGUID(nil, registered.GUID, index))})
		} else {
			records = append(records, record{append(must(framing.AppendEncode(nil, registered.ID, index)), payload...), nil})
		}
	}
	return records
}

func read(client *sr.Client, r request) (orders []json.RawMessage) {
	latest := newCodec(client, must(client.SchemaByVersion(ctx, r.Topic+"-value", -1)).Schema)
	type name struct {
		id   int
		guid string
	}
	codecs := map[name]codec{}
	for _, record := range r.Records {
		framed := append(record.Header, record.Value...)
		id, guid, payload, err := framing.DecodeIDOrGUID(framed)
		check(err)
		key := name{id, guid}
		if codecs[key] == nil && guid != "" {
			codecs[key] = newCodec(client, must(client.SchemaByGUID(ctx, guid)).Schema)
		} else if codecs[key] == nil {
			codecs[key] = newCodec(client, must(client.SchemaByID(ctx, id)))
		}
		orders = append(orders, codecs[key].decode(payload, latest))
	}
	return orders
}

func handle(r request) (response map[string]any) {
	defer func() {
		if failure := recover(); failure != nil {
			response = map[string]any{"error": failure.(error).Error()}
		}
	}()
	client := must(sr.NewClient(sr.URLs(r.URLs...)))
	if r.Call == "write" {
		return map[string]any{"records": write(client, r)}
	}
	return map[string]any{"orders": read(client, r)}
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		check(output.Encode(handle(r)))
	}
}

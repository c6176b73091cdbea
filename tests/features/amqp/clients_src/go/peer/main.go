// The go-amqp client. peers.py describes the protocol, and messages.py the notation.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/Azure/go-amqp"
)

type value = []any

type spec struct {
	Body        value            `json:"body"`
	Properties  map[string]value `json:"properties"`
	Fields      map[string]value `json:"fields"`
	Annotations map[string]value `json:"annotations"`
}

var integers = map[string]any{
	"byte": int8(0), "short": int16(0), "int": int32(0), "long": int64(0),
	"ubyte": uint8(0), "ushort": uint16(0), "uint": uint32(0), "ulong": uint64(0),
}

// The members of amqp.MessageProperties.
var members = map[string]string{
	"message-id": "MessageID", "subject": "Subject", "reply-to": "ReplyTo", "correlation-id": "CorrelationID",
	"content-type": "ContentType", "content-encoding": "ContentEncoding", "creation-time": "CreationTime",
	"absolute-expiry-time": "AbsoluteExpiryTime", "group-id": "GroupID", "group-sequence": "GroupSequence",
	"reply-to-group-id": "ReplyToGroupID",
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func each[T, U any](items []T, convert func(T) U) []U {
	converted := make([]U, len(items))
	for at, it := range items {
		converted[at] = convert(it)
	}
	return converted
}

func unhex(text any) []byte { return must(hex.DecodeString(text.(string))) }

func natives(items any) []any { return each(items.([]any), native) }

func native(notation any) any {
	kind, content := notation.(value)[0].(string), notation.(value)[1]
	switch kind {
	case "null", "boolean", "double", "string":
		return content
	case "float":
		return float32(content.(float64))
	case "symbol":
		return amqp.Symbol(content.(string))
	case "binary":
		return unhex(content)
	case "uuid":
		return amqp.UUID(unhex(strings.ReplaceAll(content.(string), "-", "")))
	case "timestamp":
		return time.UnixMilli(must(strconv.ParseInt(content.(string), 10, 64)))
	case "list":
		return natives(content)
	case "map":
		entries, items := map[any]any{}, natives(content)
		for at := 0; at < len(items); at += 2 {
			entries[items[at]] = items[at+1]
		}
		return entries
	case "array":
		items := each(natives(content), reflect.ValueOf)
		return reflect.Append(reflect.Zero(reflect.SliceOf(items[0].Type())), items...).Interface()
	}
	number := reflect.New(reflect.TypeOf(integers[kind]))
	must(fmt.Sscan(content.(string), number.Interface()))
	return number.Elem().Interface()
}

func noted(item any) value {
	switch it := item.(type) {
	case nil:
		return value{"null", nil}
	case bool:
		return value{"boolean", it}
	case float32:
		return value{"float", it}
	case float64:
		return value{"double", it}
	case string:
		return value{"string", it}
	case []byte:
		return value{"binary", hex.EncodeToString(it)}
	case amqp.UUID:
		return value{"uuid", it.String()}
	case time.Time:
		return value{"timestamp", fmt.Sprint(it.UnixMilli())}
	case []any:
		return value{"list", each(it, noted)}
	}
	for kind, zero := range integers {
		if reflect.TypeOf(zero) == reflect.TypeOf(item) {
			return value{kind, fmt.Sprint(item)}
		}
	}
	container, items := reflect.ValueOf(item), []value{}
	for key, it := range container.Seq2() {
		if container.Kind() == reflect.Map {
			items = append(items, noted(key.Interface()))
		}
		items = append(items, noted(it.Interface()))
	}
	if container.Kind() == reflect.Map {
		return value{"map", items}
	}
	return value{"array", items}
}

func messageOf(given spec) *amqp.Message {
	message := &amqp.Message{
		Header:                &amqp.MessageHeader{Durable: true, Priority: 4},
		Annotations:           amqp.Annotations{},
		Properties:            &amqp.MessageProperties{},
		ApplicationProperties: map[string]any{},
	}
	switch content := given.Body[1]; given.Body[0] {
	case "data":
		message.Data = each(content.([]any), unhex)
	case "sequence":
		message.Sequence = each(content.([]any), natives)
	default:
		if message.Value = native(content); message.Value == nil {
			message.Value = amqp.Null{}
		}
	}
	for name, it := range given.Properties {
		message.ApplicationProperties[name] = native(it)
	}
	for name, it := range given.Annotations {
		message.Annotations[name] = native(it)
	}
	for name, it := range given.Fields {
		member := reflect.ValueOf(message.Properties).Elem().FieldByName(members[name])
		if member.Kind() == reflect.Pointer {
			member.Set(reflect.New(member.Type().Elem()))
			member = member.Elem()
		}
		member.Set(reflect.ValueOf(native(it)).Convert(member.Type()))
	}
	return message
}

func specOf(message *amqp.Message) spec {
	got := spec{value{"value", noted(message.Value)}, map[string]value{}, map[string]value{}, map[string]value{}}
	if message.Data != nil {
		got.Body = value{"data", each(message.Data, hex.EncodeToString)}
	} else if message.Sequence != nil {
		got.Body = value{"sequence", each(message.Sequence, func(it []any) []value { return each(it, noted) })}
	}
	for name, it := range message.ApplicationProperties {
		got.Properties[name] = noted(it)
	}
	for name, it := range message.Annotations {
		got.Annotations[fmt.Sprint(name)] = noted(it)
	}
	if message.Properties != nil {
		for name, member := range members {
			if it := reflect.ValueOf(*message.Properties).FieldByName(member); !it.IsNil() {
				got.Fields[name] = noted(it.Elem().Interface())
			}
		}
	}
	return got
}

func main() {
	action, address, queue, ctx := os.Args[1], os.Args[2], os.Args[3], context.Background()
	connection := must(amqp.Dial(ctx, "amqp://"+address, &amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous()}))
	session := must(connection.NewSession(ctx, nil))
	capabilities, specs := []string{"queue"}, []spec{}
	if action == "send" {
		check(json.NewDecoder(os.Stdin).Decode(&specs))
		sender := must(session.NewSender(ctx, queue, &amqp.SenderOptions{TargetCapabilities: capabilities}))
		for _, it := range specs {
			check(sender.Send(ctx, messageOf(it), nil))
		}
		check(sender.Close(ctx))
	} else {
		receiver := must(session.NewReceiver(ctx, queue, &amqp.ReceiverOptions{SourceCapabilities: capabilities, Credit: 20}))
		for range must(strconv.Atoi(os.Args[4])) {
			message := must(receiver.Receive(ctx, nil))
			check(receiver.AcceptMessage(ctx, message))
			specs = append(specs, specOf(message))
		}
		check(receiver.Close(ctx))
		check(json.NewEncoder(os.Stdout).Encode(specs))
	}
	check(connection.Close())
}

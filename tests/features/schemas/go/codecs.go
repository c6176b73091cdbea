package main

import (
	"encoding/json"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// A codec converts between JSON and the payloads of one schema, which sr leaves to other libraries.
type codec interface {
	encode(order []byte) (payload []byte, index []int)
	decode(payload []byte, reader codec) (order []byte)
}

// newCodec uses only the text that the registry returns.
func newCodec(client *sr.Client, schema sr.Schema) codec {
	reference := schema.References[0]
	customer := must(client.SchemaTextByVersion(ctx, reference.Subject, reference.Version))
	switch schema.Type {
	case sr.TypeAvro:
		names := new(avro.SchemaCache)
		must(avro.ParseWithCache(customer, "", names))
		return avroCodec{must(avro.ParseWithCache(schema.Schema, "", names))}
	case sr.TypeProtobuf:
		sources := protocompile.SourceAccessorFromMap(map[string]string{"order.proto": schema.Schema, reference.Name: customer})
		compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(&protocompile.SourceResolver{Accessor: sources})}
		return protobufCodec{must(compiler.Compile(ctx, "order.proto"))[0].Messages()}
	default:
		compiler := jsonschema.NewCompiler()
		for name, text := range map[string]string{"order.json": schema.Schema, reference.Name: customer} {
			check(compiler.AddResource(name, must(jsonschema.UnmarshalJSON(strings.NewReader(text)))))
		}
		return jsonCodec{must(compiler.Compile("order.json"))}
	}
}

type avroCodec struct{ schema avro.Schema }

type avroOrder struct {
	ID       int              `avro:"id" json:"id"`
	Items    map[string]int32 `avro:"items" json:"items"`
	Note     string           `avro:"note" json:"note"`
	Customer struct {
		Name string `avro:"name" json:"name"`
	} `avro:"customer" json:"customer"`
}

func (c avroCodec) encode(order []byte) ([]byte, []int) {
	var value avroOrder
	check(json.Unmarshal(order, &value))
	return must(avro.Marshal(c.schema, value)), nil
}

func (c avroCodec) decode(payload []byte, reader codec) []byte {
	var value avroOrder
	resolved := must(avro.NewSchemaCompatibility().Resolve(reader.(avroCodec).schema, c.schema))
	check(avro.Unmarshal(resolved, payload, &value))
	return must(json.Marshal(value))
}

type protobufCodec struct {
	messages protoreflect.MessageDescriptors
}

func (c protobufCodec) encode(order []byte) ([]byte, []int) {
	message := dynamicpb.NewMessage(c.messages.ByName("Order"))
	check(protojson.Unmarshal(order, message))
	return must(proto.Marshal(message)), []int{message.Descriptor().Index()}
}

func (c protobufCodec) decode(payload []byte, reader codec) []byte {
	index, payload, err := framing.DecodeIndex(payload, 1)
	check(err)
	message := dynamicpb.NewMessage(reader.(protobufCodec).messages.ByName(c.messages.Get(index[0]).Name()))
	check(proto.Unmarshal(payload, message))
	return must(protojson.Marshal(message))
}

type jsonCodec struct{ schema *jsonschema.Schema }

func (c jsonCodec) encode(order []byte) ([]byte, []int) {
	check(c.schema.Validate(must(jsonschema.UnmarshalJSON(strings.NewReader(string(order))))))
	return order, nil
}

func (c jsonCodec) decode(payload []byte, reader codec) []byte {
	order, _ := reader.encode(payload)
	return order
}

module ottla/queue_generator

go 1.27

require github.com/twmb/franz-go/pkg/kmsg v1.15.3

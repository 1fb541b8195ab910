package main

import (
	"time"

	"disque"
)

type request struct {
	Calls []struct {
		Name, Queue string
		Options     options
	}
	End  string
	Hold float64
}

// options has the names and the units of Python.
type options struct {
	Delay, Lease, TTL, Window, Keep *float64
	At                              *time.Time
	Backoff                         *[2]float64
	Replicate, Priority, Cost       *int
	MaxAttempts                     *int `json:"max_attempts"`
	Key, Group                      *string
	Sync, Replace                   bool
	Attributes                      map[string]string
}

func seconds(count float64) time.Duration { return time.Duration(count * float64(time.Second)) }

func given[T any](list *[]disque.Option, value *T, option func(T) disque.Option) {
	if value != nil {
		*list = append(*list, option(*value))
	}
}

func (o options) list() (list []disque.Option) {
	duration := func(value *float64, option func(time.Duration) disque.Option) {
		given(&list, value, func(count float64) disque.Option { return option(seconds(count)) })
	}
	duration(o.Delay, disque.Delay)
	duration(o.Lease, disque.Lease)
	duration(o.TTL, disque.TTL)
	duration(o.Window, disque.Window)
	duration(o.Keep, disque.Keep)
	given(&list, o.At, disque.At)
	given(&list, o.Backoff, func(spans [2]float64) disque.Option { return disque.Backoff(seconds(spans[0]), seconds(spans[1])) })
	given(&list, o.Replicate, disque.Replicate)
	given(&list, o.Priority, disque.Priority)
	given(&list, o.Cost, disque.Cost)
	given(&list, o.MaxAttempts, disque.MaxAttempts)
	given(&list, o.Key, disque.Key)
	given(&list, o.Group, disque.Group)
	if o.Sync {
		list = append(list, disque.Sync())
	}
	if o.Replace {
		list = append(list, disque.Replace())
	}
	for name, value := range o.Attributes {
		list = append(list, disque.Attribute(name, value))
	}
	return list
}

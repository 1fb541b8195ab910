package disque

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestACaptureRefusesWhatAServerRefuses(t *testing.T) {
	type traceKey struct{}
	addTrace := WrapEnqueue(func(ctx context.Context, call *EnqueueCall, next func(context.Context) error) error {
		if size := ctx.Value(traceKey{}).(int); size > 0 {
			call.Attributes["trace"] = strings.Repeat("x", size-len("trace"))
		}
		return next(ctx)
	})
	t.Parallel()
	node := startCluster(t, 1, "", nil)[0]
	s, capture := stageAt(t, node, node.address, addTrace), must(NewCapture(addTrace))
	attributes := func(count int) (options []Option) {
		for number := range count {
			options = append(options, Attribute(strconv.Itoa(number), ""))
		}
		return options
	}
	name := func(size int) string { return strings.Repeat("n", size) }
	members := make([]*Handle[string], maxMembers+1)
	for index := range members {
		members[index] = echo.Find(s.client, madeUpID())
	}
	year := func(number int) time.Time { return time.Date(number, 6, 1, 0, 0, 0, 0, time.UTC) }
	accepted := 0
	for index, each := range []struct {
		traceBytes int
		options    []Option
		fits       bool
	}{
		{4096, nil, true}, {4097, nil, false}, {4096, attributes(1), false},
		{10, attributes(15), true}, {10, attributes(16), false}, {0, attributes(17), false},
		{0, []Option{Attribute("a", name(4000)), Attribute("a", name(4000))}, true},
		{0, []Option{Key(name(1024)), Group(name(1024))}, true},
		{0, []Option{Key(name(1025))}, false}, {0, []Option{Group(name(1025))}, false},
		{0, []Option{Replicate(65_536)}, false},
		{0, []Option{MaxAttempts(math.MaxUint32)}, true}, {0, []Option{MaxAttempts(math.MaxUint32 + 1)}, false},
		{0, []Option{At(year(9999))}, true}, {0, []Option{At(year(10_000))}, false}, {0, []Option{At(year(0))}, true}, {0, []Option{At(year(-1))}, false},
		{0, []Option{Lease(0)}, true}, {0, []Option{Lease(0), Replicate(2)}, false}, {0, []Option{Lease(0), Group("g")}, false},
		{0, []Option{After(members[0]), Group("g")}, true}, {0, []Option{After(members...), EnqueueTimeout(patience)}, false},
	} {
		ctx := context.WithValue(s.ctx, traceKey{}, each.traceBytes)
		_, ofServer := echo.Enqueue(ctx, s.client, "a", each.options...)
		_, ofCapture := echo.Enqueue(ctx, capture.Client(), "a", each.options...)
		check(t, fmt.Sprint("the server accepts case ", index), ofServer == nil, each.fits)
		check(t, fmt.Sprint("case ", index), fmt.Sprintf("%#v", ofCapture), fmt.Sprintf("%#v", ofServer))
		if each.fits {
			accepted++
		}
	}
	ctx := context.WithValue(s.ctx, traceKey{}, 0)
	for _, option := range []Option{Keys("k", name(1025)), After(members[:maxMembers/2+1]...)} {
		_, ofServer := echo.EnqueueMany(ctx, s.client, []string{"a", "b"}, option, EnqueueTimeout(patience))
		_, ofCapture := echo.EnqueueMany(ctx, capture.Client(), []string{"a", "b"}, option)
		check(t, "a batch", fmt.Sprint(ofCapture), ofServer.Error())
	}
	check(t, "recorded jobs", len(must(echo.Captured(capture))), accepted)
}

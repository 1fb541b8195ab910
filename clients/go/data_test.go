package disque

import (
	"math/big"
	"net/netip"
	"sync"
	"testing"
	"time"
)

type (
	account struct {
		Name    string
		balance int
	}
	nanoseconds time.Duration
	message     struct {
		Name      string
		sizeCache int
	}
)

func (*message) ProtoReflect() {}

func enqueueData(t *testing.T, data any) error {
	_, err := NewTask[any, int]("task").Enqueue(t.Context(), must(NewCapture()).Client(), data)
	return err
}

func TestDataThatWouldArriveChangedIsRefused(t *testing.T) {
	for want, data := range map[string]any{
		"the field balance is unexported":         account{"a", 1},
		"the field Accounts.balance is":           struct{ Accounts []*account }{[]*account{nil, {balance: 1}}},
		"the field account.balance is":            struct{ account }{account{balance: 1}},
		"the field Wait is a time.Duration":       struct{ Wait time.Duration }{},
		"the data of task is a time.Duration, wh": map[string]any{"wait": time.Second},
	} {
		checkContains(t, enqueueData(t, data), want)
	}
	task, worker := NewTask[time.Duration, int]("task"), NewWorker(must(NewCapture()).Client())
	_, err := task.EnqueueMany(t.Context(), worker.client, []time.Duration{1})
	checkContains(t, err, "send its Seconds()")
}

func TestOrdinaryDataIsAccepted(t *testing.T) {
	locked := &struct {
		Name  string
		mutex sync.Mutex
		cache int `json:"-"`
	}{cache: 1}
	locked.mutex.Lock()
	for _, data := range []any{
		nil, struct{}{}, []byte("a"), map[string]any{"a": []any{1, nil}}, account{Name: "a"}, locked, nanoseconds(1),
		time.Now(), struct{ time.Time }{time.Now()}, big.NewInt(1), []big.Int{*big.NewInt(1)}, netip.MustParseAddr("192.0.2.1"),
		&message{"a", 1},
	} {
		check(t, "error", enqueueData(t, data), nil)
	}
}

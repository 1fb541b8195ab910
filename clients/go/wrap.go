package disque

import (
	"context"
	"errors"
	"maps"
	"slices"
)

// An EnqueueMiddleware wraps [Task.Enqueue], [Task.EnqueueMany], [Task.EnqueueTx] and [Task.EnqueueNext], and sends
// the jobs by calling next. It refuses them by returning an error instead.
// It should return the error of next, and cannot turn that into a success.
type EnqueueMiddleware func(ctx context.Context, call *EnqueueCall, next func(context.Context) error) error

// An EnqueueCall describes one such call to a middleware.
type EnqueueCall struct {
	Queue string
	// Count is the number of jobs.
	Count int
	// Attributes goes to each job, with the changes that a middleware makes before it calls next. It is never nil.
	Attributes map[string]string
	// IDs has those of the jobs once next has succeeded. It stays empty for [Task.EnqueueTx] and [Task.EnqueueNext].
	IDs []string
}

// WrapEnqueue makes a client run each enqueue inside a middleware, as to let a trace context travel with the job.
// The first one is the outermost. It does not apply to [Client.Do], or to the jobs of a schedule.
func WrapEnqueue(middleware EnqueueMiddleware) Option {
	return Option{"WrapEnqueue", forClient, require(middleware != nil, "the middleware is nil"), func(s *settings) {
		s.enqueueMiddleware = append(s.enqueueMiddleware, middleware)
	}}
}

// sendWrapped sends the jobs inside the client's middlewares.
func (a *addition) sendWrapped(ctx context.Context) (ids []string, err error) {
	middleware := a.client.settings.enqueueMiddleware
	if len(middleware) == 0 {
		return a.send(ctx)
	}
	call := &EnqueueCall{Queue: a.queue, Count: len(a.data), Attributes: attributeMap(a.attributes)}
	sendErr := errors.New("disque: a middleware has neither called next nor returned an error")
	next := func(ctx context.Context) error {
		// Sending changes the addition, and a middleware may call next again.
		fresh := *a
		if fresh.attributes, sendErr = attributePairs(call.Attributes); sendErr == nil {
			ids, sendErr = fresh.send(ctx)
			call.IDs = slices.Clone(ids)
		}
		return sendErr
	}
	for _, wrap := range slices.Backward(middleware) {
		inner := next
		next = func(ctx context.Context) error { return wrap(ctx, call, inner) }
	}
	if err := next(ctx); err != nil {
		return nil, err
	}
	return ids, sendErr
}

func attributeMap(pairs []string) map[string]string {
	attributes := map[string]string{}
	for pair := range slices.Chunk(pairs, 2) {
		attributes[pair[0]] = pair[1]
	}
	return attributes
}

func attributePairs(attributes map[string]string) (pairs []string, err error) {
	if _, hasEmptyName := attributes[""]; hasEmptyName {
		return nil, errors.New("disque: a middleware has added an attribute with an empty name")
	}
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		pairs = append(pairs, name, attributes[name])
	}
	return pairs, nil
}

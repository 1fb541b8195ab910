package disque

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Calls fail with these errors, which [errors.Is] finds. A call whose context has ended also wraps that context's error.
var (
	// ErrUnreachable means that the command has reached no node, be it only because the context had ended.
	// An enqueue has added no job.
	ErrUnreachable = errors.New("disque: no node is reachable")
	// ErrReplyLost means that the command may have taken effect. After an enqueue, the job may exist.
	ErrReplyLost = errors.New("disque: the reply is lost")
	// ErrClosed means that the client has been closed.
	ErrClosed = errors.New("disque: the client is closed")
	// ErrResultExpired means that no node knows the job, as when it has ended longer ago than its [Keep].
	ErrResultExpired = errors.New("disque: no node remembers the job")
	// ErrNoResult means that the job has succeeded, but its result could not be stored.
	ErrNoResult = errors.New("disque: the result was not stored")
	// ErrStuck ends [Worker.Run] if jobs ignore the end of their contexts. Only the end of the process stops them.
	ErrStuck = errors.New("disque: jobs ignore the end of their contexts")
)

// [context.Cause] returns one of these errors once the context of a job has ended.
var (
	// ErrTimeLimit means that the attempt has exceeded its [TimeLimit]. An error then fails the attempt.
	ErrTimeLimit = errors.New("time limit exceeded")
	// ErrCancelled means that the job was cancelled. It does not run again.
	ErrCancelled = errors.New("the job is cancelled")
	// ErrLeaseLost means that the job has ended, or may be with another worker.
	ErrLeaseLost = errors.New("the lease is lost")
	// ErrShutdown means that the worker's [Grace] has ended. The job then returns to its queue, whatever its
	// function returns, and uses up no attempt.
	ErrShutdown = errors.New("the worker is shutting down")
)

// A ServerError is an error reply, as docs/reference/errors.md explains them.
type ServerError struct {
	// Code is the first word, such as "PAUSED".
	Code string
	// Message is the whole reply.
	Message string
}

func (e *ServerError) Error() string {
	if e.Code == "NOAUTH" {
		return "disque: " + e.Message + " Put the login into the URL, as in disque://user:password@host"
	}
	return "disque: " + e.Message
}

// hasCode reports whether err is an error reply with one of these codes.
func hasCode(err error, codes ...string) bool {
	refusal, ok := errors.AsType[*ServerError](err)
	return ok && slices.Contains(codes, refusal.Code)
}

// hasText reports whether err is an error reply that contains one of these texts.
func hasText(err error, texts ...string) bool {
	refusal, ok := errors.AsType[*ServerError](err)
	return ok && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(refusal.Message, text) })
}

// A FailedError is what [Handle.Result] returns for a job that has ended without success.
type FailedError struct {
	ID string
	// State is [Failed], [Cancelled] or [Expired].
	State State
	// Reason is the error of the last attempt, if the job's dead letter still exists.
	Reason string
}

func (e *FailedError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("disque: job %s has ended as %s: %s", e.ID, e.State, e.Reason), ": ")
}

// A GiveUpError is the error that [GiveUp] makes.
type GiveUpError struct{ Err error }

// GiveUp returns an error with which a job is dead-lettered at once.
func GiveUp(err error) error { return &GiveUpError{err} }

func (e *GiveUpError) Error() string { return messageOr(e.Err, "given up") }
func (e *GiveUpError) Unwrap() error { return e.Err }

// A TryAgainError is the error that [TryAgain] makes.
type TryAgainError struct {
	Delay time.Duration
	Err   error
}

// TryAgain returns an error that fails the attempt, and replaces the backoff with delay. err may be nil.
func TryAgain(delay time.Duration, err error) error { return &TryAgainError{delay, err} }

func (e *TryAgainError) Error() string { return messageOr(e.Err, "try again") }
func (e *TryAgainError) Unwrap() error { return e.Err }

// A SnoozeError is the error that [Snooze] makes.
type SnoozeError struct{ Delay time.Duration }

// Snooze returns an error with which a job runs again after delay, and uses up no attempt.
// A delay below a millisecond counts as one second, because no limit would end a job that spins.
func Snooze(delay time.Duration) error { return &SnoozeError{delay} }

func (e *SnoozeError) Error() string { return "snoozed" }

func messageOr(err error, fallback string) string {
	if err == nil {
		return fallback
	}
	return err.Error()
}

// An endedError says that the context of a call has ended first, which is no fault of the cluster.
type endedError struct {
	// effect is ErrUnreachable or ErrReplyLost, which tell callers whether the command may have taken effect.
	effect, cause error
}

func endedUnsent(ctx context.Context) error { return &endedError{ErrUnreachable, ctx.Err()} }

func (e *endedError) Unwrap() []error { return []error{e.effect, e.cause} }

func (e *endedError) Error() string {
	event := "has timed out"
	if e.cause == context.Canceled {
		event = "was cancelled"
	}
	if e.effect == ErrReplyLost {
		return fmt.Sprintf("disque: the call %s, and may have taken effect: %v", event, e.cause)
	}
	return fmt.Sprintf("disque: the call %s before it had any effect: %v", event, e.cause)
}

package disque

import (
	"errors"
	"fmt"
	"strings"
)

const (
	maxReasonBytes = 4096
	maxLineBytes   = 500
	// maxWordsBeforeCause is how far into a message its cause may begin. The server groups failures by their first
	// words, so a later cause is repeated after the message.
	maxWordsBeforeCause = 12
	maxWrapping         = 100
	// leaseExpired is the error that all packages give for a worker that has died in a job's last attempt.
	leaseExpired = "ProcessDied: the lease of the last attempt expired"
)

// A failure is what the worker needs to know of a function's error. Reading an error runs the application's code,
// which may panic, so that is done once, while a panic still fails only the attempt.
type failure struct {
	err error
	// reason is the text that is stored with the job.
	reason string
	// cause is that of the job's context, if that has ended.
	cause    error
	giveUp   *GiveUpError
	tryAgain *TryAgainError
	snooze   *SnoozeError
}

func failureOf(err, cause error) *failure {
	f := &failure{err: err, cause: cause}
	errors.As(err, &f.giveUp)
	errors.As(err, &f.tryAgain)
	errors.As(err, &f.snooze)
	if f.reason = describe(err); cause == ErrTimeLimit && !errors.Is(err, cause) {
		f.reason = truncate(fmt.Sprintf("%v: %s", cause, f.reason), maxReasonBytes)
	}
	return f
}

// describe returns the line `ERROR (caused by ROOT CAUSE)`, and then the error's other lines, such as a stack.
func describe(err error) string {
	line, rest, _ := strings.Cut(err.Error(), "\n")
	root := err
	for depth := 0; depth < maxWrapping && errors.Unwrap(root) != nil; depth++ {
		root = errors.Unwrap(root)
	}
	cause, _, _ := strings.Cut(root.Error(), "\n")
	before, _, hasCause := strings.Cut(line, cause)
	suffix := ""
	if !hasCause || strings.Count(before, " ") >= maxWordsBeforeCause {
		suffix = " (caused by " + truncate(cause, maxLineBytes/2) + ")"
	}
	// A line that is too long follows in full.
	if len(line)+len(suffix) > maxLineBytes {
		line, rest = strings.TrimSpace(truncate(line, maxLineBytes-len(suffix))), err.Error()
	}
	return truncate(strings.TrimSpace(line+suffix+"\n"+rest), maxReasonBytes)
}

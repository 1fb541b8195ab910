package disque

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"
)

// oldestServer is the first version that this package works with.
var oldestServer = []int{0, 14, 0}

// A versionCheck warns once of a server that is too old.
type versionCheck struct {
	logger *slog.Logger
	once   sync.Once
}

// A helloHook gives a versionCheck the reply to the HELLO with which go-redis logs in.
type helloHook struct {
	check   *versionCheck
	address string
}

func (h helloHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, command redis.Cmder) error {
		err := next(ctx, command)
		if hello, ok := command.(*redis.MapStringInterfaceCmd); ok && hello.Name() == "hello" {
			h.check.read(h.address, hello.Val(), err)
		}
		return err
	}
}

func (helloHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (helloHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (v *versionCheck) read(address string, hello fields, err error) {
	version := hello.text("version")
	// The HELLO of Disque 1.0-rc1 takes no arguments.
	if err != nil && strings.Contains(err.Error(), "wrong number of arguments") {
		version = "1.0-rc1"
	} else if !isTooOld(version) {
		return
	}
	v.once.Do(func() {
		v.logger.Warn(fmt.Sprintf("the server at %s runs version %s, but this package needs %d.%d.%d or later; upgrade the server",
			address, version, oldestServer[0], oldestServer[1], oldestServer[2]))
	})
}

func isTooOld(version string) bool {
	numbers := make([]int, 3)
	_, err := fmt.Sscanf(version, "%d.%d.%d", &numbers[0], &numbers[1], &numbers[2])
	return err == nil && slices.Compare(numbers, oldestServer) < 0
}

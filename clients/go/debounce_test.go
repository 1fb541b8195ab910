package disque

import (
	"testing"
	"time"
)

func TestMaxWaitEndsDebouncingUnderSteadyEdits(t *testing.T) {
	s := newStage(t)
	options := []Option{Key("k"), Replace(), Delay(time.Hour), MaxWait(time.Second)}
	eventually(t, "a job is due", func() bool {
		enqueue(s, echo, "a", options...)
		s.sendRow("rows", `"a"`, `{"key":"k","replace":true,"delay":3600000,"max_wait":1000}`)
		return s.server.ask("GETJOB", "NOHANG", "FROM", "echo") != nil
	})
	s.finish("rows", "ACKJOB")
	_, err := echo.Enqueue(s.ctx, s.client, "a", Key("k"), MaxWait(time.Second))
	checkContains(t, err, "MaxWait needs Replace")
}

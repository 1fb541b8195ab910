package disque

import (
	"fmt"
	"testing"
)

func TestAJobIsNotConfirmedWithFewerReplicasThanItStates(t *testing.T) {
	for name, add := range map[string]func(*stage) error{
		"Enqueue": func(s *stage) error {
			_, err := echo.Enqueue(s.ctx, s.client, "a", Replicate(3))
			return err
		},
		"a row": func(s *stage) error {
			job := must(decodeRow(`{"version":1,"token":"t","body":"1","options":{"replicate":3}}`))
			return (&rowAddition{job, s.client, "rows", 0}).send(s.ctx)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			master, others := splitMaster(startCluster(t, 3, "", nil))
			s := stageAt(t, master, master.address)
			must(s.client.Do(s.ctx, "PING"))
			others[0].freeze()
			err := add(s)
			check(t, fmt.Sprint("the add fails: ", err), err != nil, true)
		})
	}
}

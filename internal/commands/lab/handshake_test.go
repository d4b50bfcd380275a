package lab

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestCluster_JoinsANodeThatWasPausedDuringItsHandshake(t *testing.T) {
	if testing.Short() {
		t.Skip("a Cluster takes seconds to start")
	}
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cluster, err := StartCluster(ctx, Config{Dir: t.TempDir(), Replicas: None})
	check(err)
	defer cluster.Close()
	first := cluster.Data()[0]
	paused, err := cluster.launch(ctx, len(cluster.Data()))
	check(err)

	check(paused.Freeze())
	check(first.meet(ctx, paused))
	check(Await(ctx, "Redis to drop the handshake", func(ctx context.Context) error {
		nodes, err := first.Client().ClusterNodes(ctx).Result()
		if strings.Contains(nodes, "handshake") {
			return errors.New("it goes on")
		}
		return err
	}))
	check(paused.Thaw())
	check(Await(ctx, "the nodes to know each other", cluster.introduce))
}

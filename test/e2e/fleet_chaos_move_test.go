package e2e

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"time"
)

// moveFaults move the claims of db while the other faults happen. finish repeats the last command of each claim, and
// checks that one copy is left.
func (c *chaos) moveFaults() (faults []fault, finish func()) {
	u, last := c.volumeAdmin(c.t, c.ns), map[string]string{}
	args := func(claim string) string { return "move --apply --timeout 30s " + claim + " --to " + last[claim] }
	move := func(name string, disturb func(*exec.Cmd)) fault {
		return fault{name, func(i int, wait func()) error {
			claim := fmt.Sprint("data-db-", rand.N(chaosReplicas["db"]))
			last[claim] = c.Machines()[i].Name
			var out strings.Builder
			cmd := u.command(args(claim))
			cmd.Stdout, cmd.Stderr = &out, &out
			if err := cmd.Start(); err != nil {
				return err
			}
			time.Sleep(rand.N(3 * time.Second))
			disturb(cmd)
			wait()
			_ = cmd.Process.Kill()
			c.t.Logf("volume %s: %v\n%s", args(claim), cmd.Wait(), &out)
			c.count(fmt.Sprint("moves, completed by their first command: ", strings.Contains(out.String(), "Done.")))
			return nil
		}}
	}
	faults = []fault{
		move("move a claim", func(*exec.Cmd) {}),
		move("move a claim, and kill the command", func(cmd *exec.Cmd) { _ = cmd.Process.Kill() }),
		move("move a claim, and kill an agent", func(*exec.Cmd) { _ = killAgentOf(c.Machines()[rand.N(3)]) }),
	}
	return faults, func() {
		for claim, client := range last {
			u.repeat(args(claim))
			u.onlyCopy(claim, client)
		}
	}
}

// recoveredWithRoom is [chaos.recovered], but deletes a pod of web from a full client, to which a claim may have moved.
func (c *chaos) recoveredWithRoom() error {
	err, pods, lasting := c.recovered(), c.pods(c.t, c.ns, ""), map[string]int{}
	for _, p := range pods {
		if ready(&p) && !terminating(&p) && p.Labels["app"] != "job" {
			lasting[clientOf(&p)]++
		}
	}
	for _, p := range pods {
		if err != nil && p.Labels["app"] == "web" && ready(&p) && lasting[clientOf(&p)] >= podsPerClient {
			remove(c.t, c.kube, &p, nil)
			break
		}
	}
	return err
}

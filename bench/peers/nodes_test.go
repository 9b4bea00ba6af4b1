package peers

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest/process"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

// ownNodes are Tollgate nodes that run alongside peers.
type ownNodes struct {
	program       string
	listen, admin []string
	processes     []*process.Process
}

// startNodes starts a cluster with a node for each list of flags.
func startNodes(b *testing.B, each ...[]string) *ownNodes {
	b.Helper()
	dir := b.TempDir()
	c := &ownNodes{program: program.Path(b)}
	for i, flags := range each {
		list, err := addresses(3)
		if err != nil {
			b.Fatal(err)
		}
		id := fmt.Sprintf("n%d", i+1)
		args := append([]string{"node", "--id", id, "--data-dir", filepath.Join(dir, id), "--listen", list[0], "--admin", list[1], "--cluster", list[2]}, flags...)
		if i == 0 {
			args = append(args, "--bootstrap")
		} else {
			args = append(args, "--join", "http://"+c.admin[0])
		}
		p, err := process.Start(process.Command{
			Name: id, Path: c.program, Dir: dir, Log: filepath.Join(dir, id+".log"), Env: []string{"GOMAXPROCS=" + strconv.Itoa(threads)}, Args: args,
		})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = p.Stop(context.Background()) })
		if err := p.AwaitOK(context.Background(), startTimeout, "http://"+list[1]+"/readyz"); err != nil {
			b.Fatal(err)
		}
		c.listen, c.admin, c.processes = append(c.listen, list[0]), append(c.admin, list[1]), append(c.processes, p)
	}
	return c
}

// command runs the program against the first node.
func (c *ownNodes) command(b *testing.B, args ...string) {
	b.Helper()
	cmd := exec.Command(c.program, args...)
	cmd.Env = append(cmd.Environ(), "TOLLGATE_ADMIN_URL=http://"+c.admin[0])
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%v: %v\n%s", args, err, out)
	}
}

func (c *ownNodes) cpu() (float64, error) { return process.CPU(c.processes...) }

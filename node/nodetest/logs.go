package nodetest

import (
	"log/slog"
	"os"
	"strings"
	"sync"
)

// keptLines is the number of log lines that a failed test prints per node.
const keptLines = 100

// logTail keeps the last lines of a node's log, across restarts.
type logTail struct {
	mu    sync.Mutex
	lines []string
}

// logger returns a logger that writes to the tail, or straight to standard error if NODETEST_LOG is set.
func (l *logTail) logger(id string) *slog.Logger {
	if os.Getenv("NODETEST_LOG") != "" {
		return slog.New(slog.NewTextHandler(os.Stderr, nil)).With("node", id)
	}
	return slog.New(slog.NewTextHandler(l, nil))
}

// Write adds one line, which is how slog's handlers write.
func (l *logTail) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.lines = append(l.lines, string(line))
	if len(l.lines) > keptLines {
		l.lines = l.lines[1:]
	}
	return len(line), nil
}

func (l *logTail) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "")
}

// printLogs prints the end of each node's log if the test has failed.
func (c *Cluster) printLogs() {
	if !c.t.Failed() {
		return
	}
	for _, n := range c.Nodes {
		if text := n.log.text(); text != "" {
			c.t.Logf("the end of %s's log:\n%s", n.ID, text)
		}
	}
}

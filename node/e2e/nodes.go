package e2e

import (
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
)

// MinimalConfig returns the smallest valid configuration.
func MinimalConfig() node.Config {
	return node.Config{
		ID:      "n1",
		DataDir: "/data",
		Listen:  "127.0.0.1:8001",
		Admin:   "127.0.0.1:9001",
		Cluster: "127.0.0.1:7001",
	}
}

// SingleNodeConfig returns a single-node configuration with ports that stay free.
func SingleNodeConfig(t *testing.T) node.Config {
	return node.Config{
		ID:        "n1",
		DataDir:   filepath.Join(t.TempDir(), "n1"),
		Bootstrap: true,
		Listen:    nodetest.FreeAddr(t),
		Admin:     nodetest.FreeAddr(t),
		Cluster:   nodetest.FreeAddr(t),
	}
}

// Listen opens a port for the test.
func Listen(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln
}

// StartRegions starts a cluster of the given size for each region, and links them all.
func StartRegions(t *testing.T, sizes map[string]int, opts ...nodetest.Option) map[string]*nodetest.Cluster {
	t.Helper()

	key := KeyFile(t, LinkKey)
	ports := map[string][]string{}
	urls := map[string]string{}
	for name, n := range sizes {
		for range n {
			ports[name] = append(ports[name], nodetest.FreeAddr(t))
		}
		urls[name] = name + "=https://" + strings.Join(ports[name], ",https://")
	}

	clusters := map[string]*nodetest.Cluster{}
	for name := range sizes {
		next := 0
		clusters[name] = nodetest.Start(t, sizes[name], func(cfg *nodetest.Config) {
			cfg.Links = node.LinkConfig{Region: name, KeyFile: key, Listen: ports[name][next]}
			for other, list := range urls {
				if other != name {
					cfg.Links.Others = append(cfg.Links.Others, list)
				}
			}
			next++

			for _, o := range opts {
				o(cfg)
			}
		})
	}
	return clusters
}

// LinkKey is the key that the regions of StartRegions share.
const LinkKey = "link-56789abcdef0123456789abcdef0"

// KeyFile writes text to a file that only its owner can read.
func KeyFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "link.key")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// LogBuffer is a buffer that is safe for concurrent use.
type LogBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write implements io.Writer.
func (b *LogBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *LogBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// Logger returns a logger that writes to the buffer.
func (b *LogBuffer) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }

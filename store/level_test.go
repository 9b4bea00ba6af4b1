package store

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// TestUnknownLevel checks that the store stops at an entry with an unknown feature level: it applies neither
// that entry nor later ones, and persists no state. The error gives the position, the level and the remedy.
func TestUnknownLevel(t *testing.T) {
	t.Parallel()
	var fatal []error
	m := newMachine(func(string, uint64) {}, func(err error) { fatal = append(fatal, err) })
	member := Command{Kind: KindMember, Level: Level2, Member: Member{ID: "n1"}}
	m.Apply(7, 1, member.Append(nil))
	index, before := m.digest()
	later := Command{Kind: KindMember, Level: latestLevel + 1, Member: Member{ID: "n2"}}
	for i := range uint64(2) {
		if res := m.Apply(8+i, 1, later.Append(nil)).(Result); res.Err == nil {
			t.Error("it was applied")
		}
	}
	m.Apply(10, 1, member.Append(nil))
	if i, sum := m.digest(); i != index || sum != before {
		t.Errorf("the state advanced to index %d", i)
	}
	if len(fatal) != 1 {
		t.Fatalf("it was notified %d times", len(fatal))
	}
	for _, want := range []string{"log entry 8", fmt.Sprint("feature level ", latestLevel+1), fmt.Sprint("feature levels 1 to ", latestLevel), "upgrade"} {
		if !strings.Contains(fatal[0].Error(), want) {
			t.Errorf("%q does not say %q", fatal[0], want)
		}
	}
	if _, err := m.Snapshot().WriteTo(io.Discard); err == nil {
		t.Error("a snapshot was written")
	}
}

// TestLevelOfSnapshots checks that a snapshot preserves its feature level, and is rejected if the level is
// unknown.
func TestLevelOfSnapshots(t *testing.T) {
	t.Parallel()
	m := newMachine(func(string, uint64) {}, nil)
	first := m.state.append(nil)
	if first[0] != stateWithoutLevel {
		t.Errorf("a state of the first rules begins with %d", first[0])
	}
	checkpoint := Command{Kind: KindCheckpoint, Level: Level2}
	m.Apply(3, 1, checkpoint.Append(nil))
	later := m.state.append(nil)
	back, err := decodeState(later)
	if err != nil || back.level != Level2 || !bytes.Equal(back.append(nil), later) {
		t.Errorf("rules %d, %v", back.level, err)
	}
	later[1] = byte(latestLevel + 1)
	if _, err := decodeState(later); err == nil || !strings.Contains(err.Error(), fmt.Sprint("the snapshot has feature level ", latestLevel+1)) {
		t.Errorf("unknown rules: %v", err)
	}
}

// TestKindsHaveLevel checks that a command does not decode if its kind is newer than its feature level.
func TestKindsHaveLevel(t *testing.T) {
	t.Parallel()
	early := Command{Kind: KindCheckpoint}
	if _, err := DecodeCommand(early.Append(nil)); err == nil {
		t.Error("a checkpoint by the first rules")
	}
	for _, bad := range [][]byte{{commandWithLevel, byte(KindCheckpoint), 1, 0, 0}, {commandWithLevel, byte(KindCheckpoint)}, {commandWithLevel, byte(KindCheckpoint), 0xff, 0xff, 0xff, 0xff, 0xff, 1, 0, 0}} {
		if _, err := DecodeCommand(bad); err == nil {
			t.Errorf("%v was decoded", bad)
		}
	}
}

// TestCheckpoint checks that a checkpoint's digest reflects the state at its index, even after more entries are
// applied.
func TestCheckpoint(t *testing.T) {
	t.Parallel()
	m := newMachine(func(string, uint64) {}, nil)
	member := Command{Kind: KindMember, Member: Member{ID: "n1"}}
	m.Apply(2, 1, member.Append(nil))
	checkpoint := Command{Kind: KindCheckpoint, Level: Level2}
	m.Apply(3, 1, checkpoint.Append(nil))
	_, want := m.digest()
	m.Apply(4, 1, member.Append(nil))
	got, err := m.checkpoints.at(t.Context(), 3)
	if err != nil || got.Digest != want {
		t.Errorf("%x, want %x: %v", got.Digest, want, err)
	}
	m.checkpoints.wg.Wait()
}

// TestNewFields checks that a document with a new field can be saved only once the cluster reaches that field's
// feature level.
func TestNewFields(t *testing.T) {
	t.Parallel()
	doc, err := formats.Parse([]byte(`{"swagger":"2.0","info":{"title":"D","version":"1"},"basePath":"/d","schemes":["http"],"paths":{},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9","timeoutMillis":50}}}}`), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	s := mustOpen(t, "n1", t.TempDir())
	if err := s.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	s.RaiseLevel(Level3)
	lead(t, s)
	put := catalog.Put(doc.Draft(), false)
	c := Command{Kind: KindCatalog, Catalog: &put}
	c.Level = c.MinLevel()
	// Decode it as if it came from another node.
	sent, err := DecodeCommand(c.Append(nil))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []Command{c, sent} {
		if _, err := s.Apply(t.Context(), c); !errors.Is(err, ErrUpgrading) {
			t.Errorf("by the third rules: %v", err)
		}
	}
	s.RaiseLevel(Level4)
	if _, err := s.Apply(t.Context(), sent); err != nil || s.Level() != Level4 {
		t.Errorf("by rules %d: %v", s.Level(), err)
	}
}

// TestFilesHaveLevel checks that a cluster at an older feature level saves the document without its source
// information.
func TestFilesHaveLevel(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, "n1", t.TempDir())
	if err := s.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	lead(t, s)
	for i, level := range []FeatureLevel{Level1, Level5, Level6} {
		s.RaiseLevel(level)
		put := catalog.Put(config.Draft{Key: "k", Document: fmt.Appendf(nil, `{"a":%d}`, i)}, true)
		put.Files = []string{"openapi.json", "gateway.yaml"}
		if _, err := s.Apply(t.Context(), Command{Kind: KindCatalog, Catalog: &put}); err != nil {
			t.Fatal(err)
		}
		if got := s.APIs()[0].Files; s.Level() != level || (got != nil) != (level == Level6) {
			t.Errorf("by rules %d, it comes from %q", s.Level(), got)
		}
	}
}

// TestPublicURLsHaveLevel checks that public URLs need their feature level, because older members would not
// reject a URL that is already taken.
func TestPublicURLsHaveLevel(t *testing.T) {
	t.Parallel()
	put := catalog.Put(config.Draft{Key: "k", Document: []byte("{}"), PublicURLs: []string{"https://a.example"}}, true)
	c := Command{Kind: KindCatalog, Catalog: &put}
	if got := c.MinLevel(); got != Level4 {
		t.Errorf("public URLs need rules %d", got)
	}
	for level, ok := range map[FeatureLevel]bool{Level3: false, Level4: true} {
		c.Level = level
		if _, err := DecodeCommand(c.Append(nil)); (err == nil) != ok {
			t.Errorf("by rules %d: %v", level, err)
		}
	}
}

// TestOlderLogs checks that the logs and snapshots of commit 2b1396f still produce a byte-identical state. That
// commit wrote the file, so never regenerate it.
func TestOlderLogs(t *testing.T) {
	t.Parallel()
	file, err := os.Open("testdata/2b1396f.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	f := newMachine(func(string, uint64) {}, nil)
	var entries, states int
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		what, rest, _ := strings.Cut(lines.Text(), " ")
		switch what {
		case "entry":
			var index, term uint64
			var text string
			if _, err := fmt.Sscan(rest, &index, &term, &text); err != nil {
				t.Fatal(err)
			}
			data, err := hex.DecodeString(text)
			if err != nil {
				t.Fatal(err)
			}
			cmd, err := DecodeCommand(data)
			if err != nil || !bytes.Equal(cmd.Append(nil), data) {
				t.Fatalf("entry %d is not what is written today: %v", index, err)
			}
			f.Apply(index, term, data)
			entries++
		case "state":
			if got := fmt.Sprintf("%x", sha256.Sum256(persisted(t, f))); got != rest {
				t.Fatalf("after %d entries the state is %s, was %s", entries, got, rest)
			}
			states++
		case "snapshot":
			if got := fmt.Sprintf("%x", persisted(t, f)); got != rest {
				t.Fatalf("the snapshot is\n%s\nwas\n%s", got, rest)
			}
			old, err := hex.DecodeString(rest)
			if err != nil {
				t.Fatal(err)
			}
			if s, err := decodeState(old); err != nil || !bytes.Equal(s.append(nil), old) {
				t.Fatalf("the snapshot is read otherwise: %v", err)
			}
			states++
		}
	}
	if err := lines.Err(); err != nil || entries < 100 || states < 10 {
		t.Errorf("%d entries, %d states, %v", entries, states, err)
	}
}

package catalog

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// model is a naive catalog that records everything that happened.
type model struct {
	saved []modelRevision
	live  map[string]int // key → index in saved of the deployed revision
	since map[string]int // key → number of saved revisions at its last delete
}

type modelRevision struct{ draft config.Draft }

func (m *model) draft(key string) int {
	for i := len(m.saved) - 1; i >= m.since[key]; i-- {
		if m.saved[i].draft.Key == key {
			return i
		}
	}
	return -1
}

func (m *model) revision(i int) Revision {
	d := m.saved[i].draft
	r := Revision{Serial: uint64(i + 1), Document: d.Document, Limits: d.Limits, SingleUse: d.SingleUse, PublicURLs: d.PublicURLs, Offer: d.Offer}
	for j := m.since[d.Key]; j <= i; j++ {
		if m.saved[j].draft.Key == d.Key {
			r.Number++
		}
	}
	return r
}

func (m *model) apply(c Command) (Result, error) {
	key := c.Key
	if c.Op == OpPut {
		key = c.Draft.Key
	}
	before := m.draft(key)
	if before < 0 && c.Op != OpPut {
		return Result{}, ErrNotFound
	}
	if c.If.Absent && before >= 0 || c.If.Present && before < 0 ||
		c.If.Serials != nil && (before < 0 || !slices.Contains(c.If.Serials, uint64(before+1))) {
		return Result{}, ErrPrecondition
	}
	if c.Op == OpPut && before >= 0 && (m.saved[before].draft.Offer == nil) != (c.Draft.Offer == nil) {
		return Result{}, ErrOtherKind
	}
	if c.Op == OpDeploy && m.taken(key, m.saved[before].draft.PublicURLs) || c.Deploy && m.taken(key, c.Draft.PublicURLs) {
		return Result{}, errTaken
	}
	if c.Op == OpPut {
		m.saved = append(m.saved, modelRevision{c.Draft})
	}
	i := m.draft(key)
	if c.Op == OpDelete {
		delete(m.live, key)
		m.since[key] = len(m.saved)
		return Result{Key: key, Deleted: true, Product: m.saved[i].draft.Offer != nil}, nil
	}
	rev := m.revision(i)
	r := Result{Key: key, Revision: rev.Number, Serial: rev.Serial}
	if c.Op == OpDeploy || c.Deploy {
		m.live[key] = i
		r.Deployed, r.Limits, r.SingleUse = true, rev.Limits, rev.SingleUse
	}
	return r, nil
}

// errTaken represents any URLTakenError.
var errTaken = errors.New("taken")

// taken reports whether another live API uses one of the URLs.
func (m *model) taken(key string, urls []string) bool {
	for other, i := range m.live {
		for _, u := range m.saved[i].draft.PublicURLs {
			if other != key && slices.ContainsFunc(urls, func(v string) bool { return config.LocationOf(u) == config.LocationOf(v) }) {
				return true
			}
		}
	}
	return false
}

func (m *model) entries() []Entry {
	keys := map[string]bool{}
	for _, s := range m.saved {
		keys[s.draft.Key] = true
	}
	var list []Entry
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		i := m.draft(key)
		if i < 0 {
			continue
		}
		e := Entry{Key: key, Name: m.saved[i].draft.Name, Endpoints: m.saved[i].draft.Endpoints, Draft: m.revision(i)}
		if j, ok := m.live[key]; ok {
			e.Deployed = m.revision(j)
		}
		list = append(list, e)
	}
	return list
}

func TestStateAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, m := NewState(), &model{live: map[string]int{}, since: map[string]int{}}
		for range rapid.IntRange(0, 30).Draw(t, "commands") {
			c := genCommand(t)
			before := s.Append(nil)
			clone := s.Clone()
			got, err := s.Apply(c, 0)
			want, wantErr := m.apply(c)
			if taken := new(URLTakenError); errors.As(err, &taken) {
				if live, ok := s.Entry(taken.Key); !ok || !slices.ContainsFunc(live.Deployed.PublicURLs, func(u string) bool { return config.LocationOf(u) == config.LocationOf(taken.URL) }) {
					t.Fatalf("%v: that API does not have the URL", err)
				}
				err = errTaken
			}
			if !reflect.DeepEqual(got, want) || !errors.Is(err, wantErr) {
				t.Fatalf("%+v gave %+v, %v; want %+v, %v", c, got, err, want, wantErr)
			}
			if after := s.Append(nil); err != nil && !bytes.Equal(before, after) {
				t.Fatal("a command that failed changed the state")
			}
			if !bytes.Equal(clone.Append(nil), before) {
				t.Fatal("a command changed a clone")
			}
			if rapid.IntRange(0, 4).Draw(t, "restart") == 0 {
				b := s.Append(nil)
				if s, err = DecodeState(b); err != nil {
					t.Fatal(err)
				}
				if !bytes.Equal(s.Append(nil), b) {
					t.Fatal("a decoded state encodes to other bytes")
				}
				clear(b) // a decoded state must not retain the buffer
			}
			checkState(t, s, m.entries())
		}
	})
}

func checkState(t *rapid.T, s *State, want []Entry) {
	if n := len(s.Summaries()); n != len(want) {
		t.Fatalf("%d APIs, want %d", n, len(want))
	}
	var deployed []Entry
	for i, w := range want {
		if got, ok := s.Entry(w.Key); !ok || !reflect.DeepEqual(got, w) {
			t.Fatalf("entry %+v, want %+v", got, w)
		}
		sum := Summary{Key: w.Key, Name: w.Name, DraftRevision: w.Draft.Number, Endpoints: w.Endpoints, PublicURLs: w.Draft.PublicURLs, Offer: w.Draft.Offer}
		if w.Deployed.Number != 0 {
			deployed = append(deployed, w)
			sum.DeployedRevision, sum.PublicURLs, sum.Offer = &w.Deployed.Number, w.Deployed.PublicURLs, w.Deployed.Offer
		}
		if got := s.Summaries()[i]; !reflect.DeepEqual(got, sum) {
			t.Fatalf("summary %+v, want %+v", got, sum)
		}
	}
	if got := s.Deployed(); !slices.EqualFunc(got, deployed, func(a, b Entry) bool { return reflect.DeepEqual(a, b) }) {
		t.Fatalf("deployed %+v, want %+v", got, deployed)
	}
}

// TestStateSameCommandsSameBytes applies the same commands directly to one state, and through the log encoding
// to another.
func TestStateSameCommandsSameBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := NewState(), NewState()
		for range rapid.IntRange(0, 30).Draw(t, "commands") {
			c := genCommand(t)
			decoded, err := DecodeCommand(c.Append(nil))
			if err != nil {
				t.Fatal(err)
			}
			ra, ea := a.Apply(c, 0)
			rb, eb := b.Apply(decoded, 0)
			if !reflect.DeepEqual(ra, rb) || !reflect.DeepEqual(ea, eb) || !bytes.Equal(a.Append(nil), b.Append(nil)) {
				t.Fatalf("%+v: %+v and %+v", c, ra, rb)
			}
		}
	})
}

func TestStateSerialIsNeverReused(t *testing.T) {
	s := NewState()
	put := Put(config.Draft{Key: "a", Document: []byte("x")}, true)
	apply := func(c Command) Result {
		t.Helper()
		r, err := s.Apply(c, 0)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	if r := apply(put); r.Revision != 1 || r.Serial != 1 {
		t.Errorf("%+v", r)
	}
	apply(Delete("a"))
	if _, err := s.Apply(Delete("a"), 0); !errors.Is(err, ErrNotFound) {
		t.Error(err)
	}
	s, err := DecodeState(s.Append(nil)) // an empty snapshot still keeps the serial
	if err != nil {
		t.Fatal(err)
	}
	r, err := s.Apply(put, 0)
	if err != nil || r.Revision != 1 || r.Serial != 2 {
		t.Errorf("%+v, %v", r, err)
	}
}

// TestStateBytes pins the encoding, which running clusters have in their snapshots.
func TestStateBytes(t *testing.T) {
	s := NewState()
	for _, c := range []Command{
		Put(config.Draft{Key: "b", Name: "B", Endpoints: 2, Document: []byte("{}"), Limits: []quota.Limit{{Max: 1, ResetSeconds: 2}}}, true),
		Put(config.Draft{Key: "b", Document: []byte("x")}, false),
		Put(config.Draft{Key: "a", Document: []byte("y")}, false),
		Put(config.Draft{Key: "c", Document: []byte("z")}, true),
	} {
		if _, err := s.Apply(c, 0); err != nil {
			t.Fatal(err)
		}
	}
	want := strings.ReplaceAll("04 03"+
		" 0161 00 00 01 03 0179 00 00"+
		" 0162 00 00 02 02 0178 00 02 01 01 027b7d 01 00 01 02"+
		" 0163 00 00 01 04 017a 00 01", " ", "")
	if got := hex.EncodeToString(s.Append(nil)); got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

func TestDecodeStateRejects(t *testing.T) {
	const ok = "04 03 0161 00 00 01 03 0179 00 00 0162 00 00 02 02 0178 00 02 01 01 0179 00 0163 00 00 01 04 017a 00 01"
	decode := func(text string) error {
		b, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
		if err != nil {
			t.Fatal(err)
		}
		_, err = DecodeState(b)
		return err
	}
	if err := decode(ok); err != nil {
		t.Fatal(err)
	}
	replace := func(old, new string) string {
		if strings.Count(ok, old) != 1 {
			t.Fatalf("%q is not once in the encoding", old)
		}
		return strings.Replace(ok, old, new, 1)
	}
	for name, text := range map[string]string{
		"nothing":                     "",
		"a trailing byte":             ok + "00",
		"more domains than there are": replace("04 03", "04 04"),
		"a huge number of domains":    replace("04 03", "04 ffffffffffffffff7f"),
		"keys out of order":           replace("0162", "0164"),
		"a key twice":                 replace("0162", "0161"),
		"serial beyond the state's":   replace("04 03", "03 03"),
		"serial 0":                    replace("01 04 017a", "01 00 017a"),
		"serial used twice":           replace("01 04 017a", "01 03 017a"),
		"older serial used again":     replace("01 04 017a", "01 01 017a"),
		"older serial used twice":     replace("02 01 01 0179", "02 01 03 0179"),
		"number 0":                    replace("01 04 017a", "00 04 017a"),
		"number beyond the serial":    replace("01 03 0179", "04 03 0179"),
		"older with the same number":  replace("02 01 01 0179", "02 02 01 0179"),
		"older with the same serial":  replace("02 01 01 0179", "02 01 02 0179"),
		"deployed 3":                  replace("017a 00 01", "017a 00 03"),
		"empty document":              replace("01 04 017a", "01 04 00"),
	} {
		if err := decode(text); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	b, _ := hex.DecodeString(strings.ReplaceAll(ok, " ", ""))
	for i := range b {
		if _, err := DecodeState(b[:i]); err == nil {
			t.Errorf("the first %d of %d bytes were accepted", i, len(b))
		}
	}
}

// FuzzDecodeState checks that accepted input re-encodes to the same bytes and yields a usable state.
func FuzzDecodeState(f *testing.F) {
	f.Add([]byte{0, 0})
	b, _ := hex.DecodeString("04030161000001030179000001620000020201780002010101790001630000010401" + "7a0001")
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := DecodeState(b)
		if err != nil {
			return
		}
		if again := s.Append(nil); !bytes.Equal(again, b) {
			t.Fatalf("%x was accepted for %x", b, again)
		}
		for _, sum := range s.Summaries() {
			if _, err := s.Apply(Deploy(sum.Key), 0); err != nil && !errors.As(err, new(*URLTakenError)) {
				t.Fatal(err)
			}
		}
		if again, err := DecodeState(s.Append(nil)); err != nil || len(again.Deployed()) != len(s.Deployed()) {
			t.Fatalf("after deploying all: %v", err)
		}
	})
}

// limitsOf returns n limits for an endpoint.
func limitsOf(endpoint string, n int) (list []quota.Limit) {
	for i := range n {
		list = append(list, quota.Limit{Endpoint: endpoint, Max: 1, ResetSeconds: uint32(i + 1)})
	}
	return list
}

// TestRequestLimits checks that no deploy or rollback, of a product or an API, subjects a request to more than
// 64 limits. Limits on other endpoints and APIs don't count.
func TestRequestLimits(t *testing.T) {
	s := NewState()
	deploy := func(c Command, want string) {
		t.Helper()
		_, err := s.Apply(c, 1)
		var rejected *LimitsError
		got := ""
		if errors.As(err, &rejected) {
			got = fmt.Sprintf("%s %d, %s %d", rejected.API, rejected.APILimits, rejected.Product, rejected.ProductLimits)
		} else if err != nil {
			t.Fatal(err)
		}
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	put := func(key string, offer *config.Offer, lists ...[]quota.Limit) Command {
		return Put(config.Draft{Key: key, Document: []byte("{}"), Offer: offer, Limits: slices.Concat(lists...)}, true)
	}
	full := [][]quota.Limit{limitsOf("", 20), limitsOf("GET /a", 32), limitsOf("GET /b", 32)}
	deploy(put("shop", nil, full...), "")
	deploy(put("other", nil, limitsOf("", 32), limitsOf("GET /a", 32)), "")
	deploy(put("partners", &config.Offer{APIs: []string{"sh*"}}, limitsOf("", 13)), "shop 52, partners 13")
	deploy(put("partners", &config.Offer{APIs: []string{"sh*"}}, limitsOf("", 12)), "")
	deploy(put("shop", nil, append(full, limitsOf("GET /c", 32))...), "")
	deploy(put("shop", nil, limitsOf("", 21), full[1]), "shop 53, partners 12")
	deploy(put("shoes", nil, limitsOf("", 32), limitsOf("GET /x", 21)), "shoes 53, partners 12")
	deploy(put("partners", &config.Offer{APIs: []string{"other"}}), "")
	deploy(put("shop", nil, limitsOf("", 21), full[1]), "")
	deploy(RollBack("partners", 1), "shop 53, partners 12")
}

// TestPublicURLsAreTaken checks that a public URL belongs to one live API at a time, even across rollbacks.
func TestPublicURLsAreTaken(t *testing.T) {
	t.Parallel()
	s := NewState()
	put := func(key string, urls ...string) Command {
		return Put(config.Draft{Key: key, Document: []byte("{}"), PublicURLs: urls}, true)
	}
	apply := func(c Command, by string) {
		t.Helper()
		_, err := s.Apply(c, 1)
		var taken *URLTakenError
		if by == "" && err != nil || by != "" && (!errors.As(err, &taken) || taken.Key != by) {
			t.Fatalf("%+v: %v, want a rejection that names %q", c, err, by)
		}
		s = decoded(t, s)
		if s == nil { // a restart changes nothing
			t.Fatal("no state")
		}
	}
	const u, v = "https://a.example/v1", "https://a.example/v2"
	apply(put("a", u), "")
	apply(put("b", "http://a.example/v1"), "a")
	if _, ok := s.Entry("b"); ok {
		t.Fatal("a rejected API was saved")
	}
	apply(put("b", v), "")
	apply(put("a", v), "b")
	apply(put("a"), "") // revision 2 of a frees u
	apply(put("b", u), "")
	apply(RollBack("a", 1), "b")
	apply(RollBack("b", 1), "")
	apply(RollBack("a", 1), "")
	apply(Deploy("b"), "a")
	apply(Delete("a"), "")
	apply(Deploy("b"), "")
	restored := NewState()
	restored.Replace(s)
	s = restored
	apply(put("c", u), "b")
}

func TestPutThatMustBeNew(t *testing.T) {
	s := NewState()
	put := func(key string) error {
		c := Put(config.Draft{Key: key, Name: key, Document: []byte("{}")}, false)
		c.MustBeNew = true
		decoded, err := DecodeCommand(c.Append(nil))
		if err != nil || !decoded.MustBeNew {
			t.Fatalf("%+v became %+v, %v", c, decoded, err)
		}
		_, err = s.Apply(decoded, 0)
		return err
	}
	if err := put("a"); err != nil {
		t.Fatalf("a new API: %v", err)
	}
	before := s.Append(nil)
	if err := put("a"); !errors.Is(err, ErrExists) {
		t.Errorf("an API whose name is taken: %v, want ErrExists", err)
	}
	if !bytes.Equal(before, s.Append(nil)) {
		t.Error("a rejected command changed the state")
	}
}

// TestDraftOfDocument stores a parsed document in the catalog and reads it back.
func TestDraftOfDocument(t *testing.T) {
	golden, err := os.ReadFile("../config/toast/testdata/everything.txt")
	if err != nil {
		t.Fatal(err)
	}
	input, _, _ := bytes.Cut(golden[bytes.Index(golden, []byte("\n{")):], []byte("\n-- "))
	doc, err := formats.Parse(input, reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	s := NewState()
	r, err := s.Apply(Put(doc.Draft(), true), 0)
	if err != nil || r.Key != "Key.~-_1" || len(r.Limits) != 3 || r.Limits[2].Endpoint != "PUT /b/{id}" {
		t.Fatalf("%+v, %v", r, err)
	}
	e, _ := s.Entry("Key.~-_1")
	if e.Name != "모든 것" || e.Endpoints != 8 {
		t.Errorf("%+v", e)
	}
	stored, err := e.Deployed.JSON()
	if err != nil {
		t.Fatal(err)
	}
	again, err := formats.Parse(stored, reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(again.API, doc.API) {
		t.Error("the deployed document is a different API")
	}
}

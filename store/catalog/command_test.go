package catalog

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	_ "github.com/tollgate/tollgate/store/testutil/seeded"
	"github.com/tollgate/tollgate/store/wire"
)

// Use few keys, so that commands collide.
var genKey = rapid.SampledFrom([]string{"a", "b", "A", "key.~-_", strings.Repeat("k", config.MaxKeyBytes)})

func genDraft(t *rapid.T) config.Draft {
	d := config.Draft{
		Key:       genKey.Draw(t, "key"),
		Name:      rapid.StringN(0, config.MaxNameRunes, config.MaxNameBytes).Draw(t, "name"),
		Endpoints: rapid.IntRange(0, config.MaxEndpoints).Draw(t, "endpoints"),
		Document:  rapid.SliceOfN(rapid.Byte(), 1, 20).Draw(t, "document"),
	}
	for i := range rapid.IntRange(0, 3).Draw(t, "conditions") {
		d.Limits = append(d.Limits, quota.Limit{
			Endpoint:     rapid.StringN(0, 20, -1).Draw(t, "endpoint"),
			Max:          rapid.Uint64Range(1, config.MaxQuota).Draw(t, "max"),
			ResetSeconds: rapid.Uint32Range(1, config.MaxResetSeconds/3-1).Draw(t, "seconds")*3 + uint32(i),
		})
		if rapid.IntRange(0, 2).Draw(t, "kind") == 0 {
			genCaller(t, &d.Limits[i], i)
		}
	}
	if rapid.IntRange(0, 3).Draw(t, "single use") == 0 {
		d.SingleUse = rapid.Uint32Range(1, config.MaxClockSkew).Draw(t, "skew")
	}
	if rapid.IntRange(0, 2).Draw(t, "public") == 0 {
		d.PublicURLs = rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"http://a.example", "https://a.example", "https://a.example/v1", "https://*.b.example/v2"}), 1, 3, config.LocationOf).Draw(t, "public URLs")
	}
	if rapid.IntRange(0, 4).Draw(t, "product") == 0 {
		d.Offer = rapid.SampledFrom([]*config.Offer{{APIs: []string{"a"}}, {APIs: []string{"b", "A*"}, Issuer: "i", Claim: "c"}}).Draw(t, "offer")
	}
	return d
}

// genCaller gives limit i settings that older feature levels lack.
func genCaller(t *rapid.T, c *quota.Limit, i int) {
	c.By = rapid.SampledFrom([]quota.By{quota.ByIP, quota.ByConsumer, quota.ByHeader("x-tenant")}).Draw(t, "by")
	c.MaxCallers = rapid.Uint32Range(1, quota.MaxMaxCallers).Draw(t, "callers")
	c.Shadow, c.AfterAuth = rapid.Bool().Draw(t, "shadow"), rapid.Bool().Draw(t, "after")
	if rapid.Bool().Draw(t, "calendar") {
		c.ResetSeconds, c.Period = 0, quota.Period{Unit: quota.Day, Zone: c.Endpoint + strings.Repeat("z", i+1)}
		if rapid.Bool().Draw(t, "regions") {
			weight := rapid.Uint32Range(1, quota.MaxWeight)
			c.Regions = []quota.RegionShare{{Name: "eu", Weight: weight.Draw(t, "eu")}, {Name: "us", Weight: weight.Draw(t, "us")}}
			c.RejectAtEnd = rapid.Bool().Draw(t, "refuse")
		}
	}
	for _, name := range []string{"a", "b"} {
		if rapid.Bool().Draw(t, "plan") {
			c.Plans = append(c.Plans, quota.Plan{Name: name, Max: rapid.Uint64Range(1, config.MaxQuota).Draw(t, "max")})
		}
	}
	if rapid.Bool().Draw(t, "alerts") {
		c.Alerts = []uint8{50, 100}
	}
	if rapid.IntRange(0, 2).Draw(t, "in flight") == 0 {
		genInFlight(t, c, i)
	}
}

// genInFlight turns limit i into a concurrency limit.
func genInFlight(t *rapid.T, c *quota.Limit, i int) {
	*c = quota.Limit{
		Endpoint: c.Endpoint + strings.Repeat("z", i), Max: rapid.Uint64Range(1, config.MaxInFlight).Draw(t, "places"),
		By: c.By, MaxCallers: c.MaxCallers, Shadow: c.Shadow, AfterAuth: true,
		InFlight: true, Wait: rapid.Uint32Range(0, config.MaxWaitMillis).Draw(t, "wait"), Uncounted: rapid.Bool().Draw(t, "uncounted"),
	}
}

func genPrecondition(t *rapid.T) Precondition {
	switch rapid.IntRange(0, 5).Draw(t, "precondition") {
	case 0:
		return Precondition{Absent: true}
	case 1:
		return Precondition{Present: true}
	case 2:
		p := Precondition{Serials: rapid.SliceOfNDistinct(rapid.Uint64Range(1, 12), 1, 4, rapid.ID).Draw(t, "serials")}
		slices.Sort(p.Serials)
		return p
	}
	return Precondition{}
}

func genCommand(t *rapid.T) Command {
	c := genUnconditional(t)
	c.If = genPrecondition(t)
	return c
}

func genUnconditional(t *rapid.T) Command {
	switch Op(rapid.IntRange(1, 3).Draw(t, "op")) {
	case OpDeploy:
		return Deploy(genKey.Draw(t, "key"))
	case OpDelete:
		return Delete(genKey.Draw(t, "key"))
	}
	put := Put(genDraft(t), rapid.Bool().Draw(t, "deploy"))
	put.Files = rapid.SampledFrom([][]string{nil, {"openapi.json"}, {"a.json", "b.yaml"}}).Draw(t, "files")
	return put
}

func TestCommandRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := genCommand(t)
		switch rapid.IntRange(0, 7).Draw(t, "consumers") {
		case 0:
			c = ImportConsumers(genKey.Draw(t, "key"), genConsumerImports(t))
		case 1:
			c = Move(genKey.Draw(t, "key"), genKey.Draw(t, "product"))
		case 2:
			c = Carry(genKey.Draw(t, "key"), genKey.Draw(t, "product"))
		}
		if err := c.Check(); err != nil {
			t.Fatal(err)
		}
		b := c.Append([]byte("prefix"))[len("prefix"):]
		got, err := DecodeCommand(b)
		if err != nil || !reflect.DeepEqual(got, c) {
			t.Fatalf("%+v became %+v, %v", c, got, err)
		}
		for i := range b {
			if _, err := DecodeCommand(b[:i]); err == nil {
				t.Fatalf("the first %d of %d bytes were accepted", i, len(b))
			}
		}
		if _, err := DecodeCommand(append(b, 0)); err == nil {
			t.Fatal("a trailing byte was accepted")
		}
		clear(b) // a decoded command must not retain the buffer
		if !reflect.DeepEqual(got, c) {
			t.Fatal("the command changed with its buffer")
		}
	})
}

// TestCommandBytes pins the encoding, which running clusters have in their logs.
func TestCommandBytes(t *testing.T) {
	limits := []quota.Limit{{Max: 1, ResetSeconds: 300}, {Endpoint: "GET /", Max: 2, ResetSeconds: 3}}
	for want, c := range map[string]Command{
		"01 01 0161 026e6e 03 027b7d 02 00 01 ac02 05474554202f 02 03": Put(config.Draft{Key: "a", Name: "nn", Endpoints: 3, Document: []byte("{}"), Limits: limits}, true),
		"01 00 0161 00 00 0178 00":                                     Put(config.Draft{Key: "a", Document: []byte("x")}, false),
		"07 02 0166 0167 01 00 0161 00 00 0178 00":                     {Op: OpPut, Draft: config.Draft{Key: "a", Document: []byte("x")}, Files: []string{"f", "g"}},
		"09 0161 0170": Move("a", "p"),
		"0a 0161 0170": Carry("a", "p"),
		"08 0161 02 0162 016e 0170 00 00 0163 00 00 0c 01 0178 00 05 00": ImportConsumers("a", []ConsumerImport{{ID: "b", Name: "n", Plan: "p"}, {ID: "c", Keep: KeepLabels | KeepName, Labels: []Label{{"x", ""}}}}),
		"01 00 0161 00 00 00 8020 0178 00":                               Put(config.Draft{Key: "a", Document: []byte("x"), Size: 4096}, false),
		"01 00 0161 00 00 0178 808040 3c":                                Put(config.Draft{Key: "a", Document: []byte("x"), SingleUse: 60}, false),
		"01 00 0161 00 00 0178 01 00 00 05 00 05 0355544308636c61696d3a696403010370726f09046b696e64e80701 50": Put(config.Draft{Key: "a", Document: []byte("x"), Limits: []quota.Limit{{
			Max: 5, Period: quota.Period{Unit: quota.Month, Zone: "UTC"}, By: "claim:id", Shadow: true, AfterAuth: true,
			Plans: []quota.Plan{{Name: "pro", Max: 9}}, PlanClaim: "kind", MaxCallers: 1000, Alerts: []uint8{80},
		}}}, false),
		"01 00 0161 00 00 0178 01 00 00 05 00 00 00 00 0a 00 00 00 00 d00f 01": Put(config.Draft{Key: "a", Document: []byte("x"), Limits: []quota.Limit{{
			Max: 5, AfterAuth: true, InFlight: true, Wait: 2000, Uncounted: true,
		}}}, false),
		"01 00 0161 00 00 0178 01 00 00 05 00 03 03555443 00 20 00 00 00 00 02 026575 02 027573 e807 01": Put(config.Draft{Key: "a", Document: []byte("x"), Limits: []quota.Limit{{
			Max: 5, Period: quota.Period{Unit: quota.Day, Zone: "UTC"}, Regions: []quota.RegionShare{{Name: "eu", Weight: 2}, {Name: "us", Weight: 1000}}, RejectAtEnd: true,
		}}}, false),
		"02 0161":                        Deploy("a"),
		"03 0161":                        Delete("a"),
		"04 00 01 00 0161 00 00 0178 00": {Op: OpPut, Draft: config.Draft{Key: "a", Document: []byte("x")}, If: Precondition{Absent: true}},
		"04 01 02 0161":                  {Op: OpDeploy, Key: "a", If: Precondition{Present: true}},
		"04 02 02 01 ac02 03 0161":       {Op: OpDelete, Key: "a", If: Precondition{Serials: []uint64{1, 300}}},
	} {
		want = strings.ReplaceAll(want, " ", "")
		if got := hex.EncodeToString(c.Append(nil)); got != want {
			t.Errorf("%+v is %s, want %s", c, got, want)
		}
	}
}

func TestDecodeCommandRejects(t *testing.T) {
	for name, text := range map[string]string{
		"nothing":                  "",
		"unknown operation":        "00 0161",
		"operation 5":              "05 0161",
		"precondition 3":           "04 03 02 0161",
		"no serial":                "04 02 00 02 0161",
		"serial 0":                 "04 02 01 00 02 0161",
		"serials that do not rise": "04 02 02 02 02 02 0161",
		"too many serials":         "04 02 41 " + strings.Repeat("01", 65) + " 02 0161",
		"two preconditions":        "04 00 04 01 02 0161",
		"empty key":                "02 00",
		"key too long":             "02 41" + strings.Repeat("61", 65),
		"unknown flag":             "01 04 0161 00 00 0178 00",
		"length not shortest":      "02 8100 61",
		"number not shortest":      "01 00 0161 00 8000 0178 00",
		"number over 64 bits":      "01 00 0161 00 ffffffffffffffffffff01 0178 00",
		"too many endpoints":       "01 00 0161 00 d18603 0178 00",
		"empty document":           "01 00 0161 00 00 00 00",
		"document over its cap":    "01 00 0161 00 00 8180800a 78 00",
		"nothing compressed":       "01 00 0161 00 00 00 8020 00 00",
		"compressed size over cap": "01 00 0161 00 00 00 8180800a 0178 00",
		"name over its cap":        "01 00 0161 8108 00 0178 00",
		"huge number of condition": "01 00 0161 00 00 0178 c0b802",
		"over cap of conditions":   "01 00 0161 00 00 0178 c1b802",
		"maximum 0":                "01 00 0161 00 00 0178 01 00 00 01",
		"maximum over 10^12":       "01 00 0161 00 00 0178 01 00 8180f0e6f71c01 01",
		"reset 0":                  "01 00 0161 00 00 0178 01 00 01 00",
		"reset over a year":        "01 00 0161 00 00 0178 01 00 01 81e7840f",
		"two of one counter":       "01 00 0161 00 00 0178 02 00 01 01 00 02 01",
		"no regions":               "01 00 0161 00 00 0178 01 00 00 05 00 03 03555443 00 20 00 00 00 00 00 00",
		"a region of weight 0":     "01 00 0161 00 00 0178 01 00 00 05 00 03 03555443 00 20 00 00 00 00 01 026575 00 00",
		"a region with a space":    "01 00 0161 00 00 0178 01 00 00 05 00 03 03555443 00 20 00 00 00 00 01 026520 01 00",
		"a region twice":           "01 00 0161 00 00 0178 01 00 00 05 00 03 03555443 00 20 00 00 00 00 02 026575 01 026575 01 00",
		"regions of seconds":       "01 00 0161 00 00 0178 01 00 00 05 3c 00 00 00 20 00 00 00 00 01 026575 01 00",
	} {
		b, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
		if err != nil {
			t.Fatal(name, err)
		}
		if c, err := DecodeCommand(b); err == nil {
			t.Errorf("%s: accepted as %+v", name, c)
		}
	}
}

// TestCommandCaps checks that Check and DecodeCommand agree at each size limit and just beyond it.
func TestCommandCaps(t *testing.T) {
	base := func() Command {
		c := Put(config.Draft{
			Key: strings.Repeat("k", config.MaxKeyBytes), Name: strings.Repeat("𐍈", config.MaxNameRunes), Endpoints: config.MaxEndpoints,
			Document: bytes.Repeat([]byte{'x'}, config.MaxDocumentBytes),
			Limits:   []quota.Limit{{Endpoint: strings.Repeat("e", config.MaxEndpointBytes), Max: config.MaxQuota, ResetSeconds: config.MaxResetSeconds}},
		}, true)
		for i := range config.MaxLimits - 1 {
			c.Draft.Limits = append(c.Draft.Limits, quota.Limit{Endpoint: fmt.Sprint(i), Max: 1, ResetSeconds: 1})
		}
		return c
	}
	for name, change := range map[string]func(*Command){
		"":          func(c *Command) {},
		"key":       func(c *Command) { c.Draft.Key += "k" },
		"no key":    func(c *Command) { c.Draft.Key = "" },
		"name":      func(c *Command) { c.Draft.Name += "n" },
		"endpoints": func(c *Command) { c.Draft.Endpoints++ },
		"document":  func(c *Command) { c.Draft.Document = append(c.Draft.Document, 'x') },
		"empty":     func(c *Command) { c.Draft.Document = nil },
		"conditions": func(c *Command) {
			c.Draft.Limits = append(c.Draft.Limits, quota.Limit{Max: 1, ResetSeconds: 1})
		},
		"endpoint":  func(c *Command) { c.Draft.Limits[0].Endpoint += "e" },
		"max":       func(c *Command) { c.Draft.Limits[0].Max++ },
		"no max":    func(c *Command) { c.Draft.Limits[0].Max = 0 },
		"reset":     func(c *Command) { c.Draft.Limits[0].ResetSeconds++ },
		"no reset":  func(c *Command) { c.Draft.Limits[0].ResetSeconds = 0 },
		"twice":     func(c *Command) { c.Draft.Limits[1] = c.Draft.Limits[2] },
		"operation": func(c *Command) { c.Op = 9 },
	} {
		c := base()
		change(&c)
		_, err := DecodeCommand(c.Append(nil))
		if check := c.Check(); (check == nil) != (name == "") || (err == nil) != (name == "") {
			t.Errorf("%q: Check %v, DecodeCommand %v", name, check, err)
		}
	}
	for _, c := range []Command{
		{Op: OpPut, Key: "a", Draft: config.Draft{Key: "a", Document: []byte("x")}},
		{Op: OpDeploy, Key: "a", Deploy: true},
		{Op: OpDelete, Key: "a", MustBeNew: true},
		{Op: OpDelete, Key: "a", Draft: config.Draft{Name: "n"}},
		{Op: OpDeploy},
		{Op: OpDelete, Key: strings.Repeat("k", config.MaxKeyBytes+1)},
		{},
	} {
		if c.Check() == nil {
			t.Errorf("%+v passes", c)
		}
	}
}

// FuzzDecodeCommand checks that accepted input re-encodes to the same bytes.
func FuzzDecodeCommand(f *testing.F) {
	for _, c := range []Command{Deploy("a"), Delete("b"), Put(config.Draft{Key: "a", Name: "n", Endpoints: 1, Document: []byte("{}"), Limits: []quota.Limit{{Endpoint: "GET /", Max: 1, ResetSeconds: 2}, {Max: 3, ResetSeconds: 9, By: "ip", MaxCallers: 7, Alerts: []uint8{1, 100}},
		{Max: 5, Period: quota.Period{Unit: quota.Day, Zone: "UTC"}, Regions: []quota.RegionShare{{Name: "eu", Weight: 2}, {Name: "us", Weight: 1}}, RejectAtEnd: true}}}, true)} {
		f.Add(c.Append(nil))
	}
	f.Add(wire.AppendUints([]byte{2}, 1<<63))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := DecodeCommand(b)
		if err != nil {
			return
		}
		if err := c.Check(); err != nil {
			t.Fatalf("accepted, but does not pass Check: %v", err)
		}
		if again := c.Append(nil); !bytes.Equal(again, b) {
			t.Fatalf("%x was accepted for %x", b, again)
		}
	})
}

// noise returns incompressible bytes.
func noise(n int) []byte {
	b := make([]byte, n)
	r := rand.NewChaCha8([32]byte{})
	_, _ = r.Read(b)
	return b
}

// TestPack checks that a compressed document reads back unchanged, and that an incompressible one is left
// alone.
func TestPack(t *testing.T) {
	for name, c := range map[string]struct {
		doc    []byte
		packed bool
	}{
		"small":       {[]byte("{}"), false},
		"text":        {[]byte(strings.Repeat(`{"path":"/things"},`, 1000)), true},
		"the largest": {bytes.Repeat([]byte("x"), config.MaxDocumentBytes), true},
		"noise":       {noise(100_000), false},
	} {
		put := Put(config.Draft{Key: "a", Document: c.doc}, true)
		put.Pack()
		if err := put.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if packed := put.Draft.Size != 0; packed != c.packed || packed && len(put.Draft.Document) > len(c.doc)/10 {
			t.Errorf("%s: %d bytes became %d, size %d", name, len(c.doc), len(put.Draft.Document), put.Draft.Size)
		}
		again := put
		again.Pack()
		if !reflect.DeepEqual(again, put) {
			t.Errorf("%s: packed twice", name)
		}
		decoded, err := DecodeCommand(put.Append(nil))
		if err != nil || !reflect.DeepEqual(decoded, put) {
			t.Errorf("%s: decoded otherwise: %v", name, err)
		}
		s := NewState()
		if _, err := s.Apply(decoded, 0); err != nil {
			t.Fatal(err)
		}
		restored, err := DecodeState(s.Append(nil))
		if err != nil || !bytes.Equal(restored.Append(nil), s.Append(nil)) {
			t.Fatalf("%s: restored otherwise: %v", name, err)
		}
		e, _ := restored.Entry("a")
		for _, r := range []Revision{e.Draft, e.Deployed} {
			if doc, err := r.JSON(); err != nil || !bytes.Equal(doc, c.doc) {
				t.Errorf("%s: another document comes out: %v", name, err)
			}
		}
	}
}

// TestDamagedDocument checks that corrupt data or a wrong size is an error, and that memory use stays bounded.
func TestDamagedDocument(t *testing.T) {
	put := Put(config.Draft{Key: "a", Document: bytes.Repeat([]byte("x"), 100_000)}, false)
	put.Pack()
	good := put.Draft.Document
	for name, r := range map[string]Revision{
		"text":      {Document: []byte("{}"), Size: 100_000},
		"cut off":   {Document: good[:len(good)-1], Size: 100_000},
		"too long":  {Document: good, Size: 99_999},
		"too short": {Document: good, Size: 100_001},
	} {
		if doc, err := r.JSON(); err == nil {
			t.Errorf("%s: %d bytes", name, len(doc))
		}
	}
}

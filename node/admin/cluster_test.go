package admin

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/regions/link"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
)

// shared returns a three-region quota with an open window.
func shared() quota.Reading {
	return quota.Reading{
		Limit: quota.Limit{Max: 1000, Period: quota.Period{Unit: quota.Day, Zone: "UTC"}, RejectAtEnd: true, Regions: []quota.RegionShare{{Name: "ap", Weight: 1}, {Name: "eu", Weight: 2}, {Name: "us", Weight: 2}}},
		Used:  300, Pool: 130, WindowMax: 1000, Here: 430, Moves: []quota.RegionMove{{Region: "ap", Units: 20}, {Region: "us", Units: -50}}, Window: 7, WindowEnds: 1_600_000_000_000,
	}
}

func (f *fakeControl) Regions() RegionsReading {
	r := shared()
	return RegionsReading{
		RegionsReading: quota.RegionsReading{
			Self: "eu", Others: []quota.RegionReading{{Name: "ap", Removed: true}, {Name: "us", Heard: true}},
			Limits: []quota.SharedReading{{Owner: "shop", Limit: r.Limit, Share: 400, Next: 500, WaitsFor: []string{"us"}}},
		},
		Contacts: []link.Contact{{Region: "sa", Addresses: []string{"https://sa:1"}, Err: "no route"}, {Region: "us", Addresses: []string{"https://us:1"}, Last: time.UnixMilli(1_500_000_000_000), RoundTrip: 150500 * time.Microsecond}},
		Windows:  []quota.Reading{r},
	}
}

func (f *fakeControl) RemoveRegion(ctx context.Context, name string) error {
	if name != "ap" {
		return ErrNoRegion
	}
	return f.note(ctx, "remove the region %s", name)
}

func TestRegions(t *testing.T) {
	for target, want := range map[string]string{
		"GET /v1/regions": `{"region":"eu","others":[{"name":"ap","removed":true,"addresses":null,"lastContactAt":null},` +
			`{"name":"sa","addresses":["https://sa:1"],"lastContactAt":null,"error":"no route"},` +
			`{"name":"us","addresses":["https://us:1"],"lastContactAt":"2017-07-14T02:40:00.000Z","roundTripMillis":150.5}],` +
			`"conditions":[{"domain":"shop","share":400,"nextShare":500,"waitsFor":["us"],"hint":"us: the link is up, but the change is not confirmed. If this lasts more than a few seconds, ` + "deploy the same config in every region and check `tollgate regions` there" + `","endpoint":null,"maxUsageQuota":1000,"resetTimeSeconds":0,"used":300,"windowEndsAt":"2020-09-13T12:26:40.000Z",` +
			`"leased":0,"pool":130,"phase":"leasing","lost":0,"period":{"unit":"day","timeZone":"UTC"},"windowId":7,` +
			`"regions":{"ap":1,"eu":2,"us":2},"atEnd":"refuse","regionMax":430,"cameFrom":{"us":50},"wentTo":{"ap":20}}]}`,
		"DELETE /v1/regions/ap": `{"name":"ap","removed":true}`,
		"DELETE /v1/regions/xx": failed(40400, `unknown remote region "xx"`),
	} {
		method, path, _ := strings.Cut(target, " ")
		r := httptest.NewRequest(method, path, nil)
		r.Host = "127.0.0.1:9001"
		w := httptest.NewRecorder()
		New(Config{Control: newFake()}).ServeHTTP(w, r)
		if got := w.Body.String(); got != want {
			t.Errorf("%s:\n got %s\nwant %s", target, got, want)
		}
	}
}

// TestShareHint checks that the hint blames the unreachable region rather than those waiting for it, and tells
// a region without units when it will get some.
func TestShareHint(t *testing.T) {
	others := []api.Region{{Name: "ap", Error: "connection refused"}, {Name: "sa"}, {Name: "us", Addresses: []string{"https://us:1"}}}
	for _, c := range []struct {
		waits       string
		share, most uint64
		want        string
	}{
		{"", 400, 1000, ""},
		{"", 0, 2, ""},
		{"", 0, 1000, "eu: the region has lost its state or was renamed"},
		{"us", 0, 1000, "us: the link is up"},
		{"ap us", 400, 1000, "ap: unreachable, so the change is waiting for the region to return. If it is permanently lost, stop all its nodes and run `tollgate regions remove ap`"},
		{"sa us", 400, 1000, "sa: unreachable"},
	} {
		limit := shared().Limit
		limit.Max = c.most
		got := shareHint("eu", &quota.SharedReading{Limit: limit, Share: c.share, Next: c.share, WaitsFor: strings.Fields(c.waits)}, others)
		if !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// TestNamesOfRegions checks that a quota naming an unknown region is not deployed, since it would fail every
// request.
func TestNamesOfRegions(t *testing.T) {
	for regions, want := range map[string]string{
		`{"eu":1,"us":1}`:  `"warnings":[]`,
		`{"us":1}`:         "gives no share to this region, eu",
		`{"eu":1,"uss":1}`: `.usageQuotaBeans[0].regions.uss","message":"is a region without a --link`,
	} {
		body := `{"swagger":"2.0","info":{"title":"New"},"basePath":"/world","paths":{"/x":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://10.0.0.1"},` +
			`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":9,"period":{"unit":"day","timeZone":"UTC"},"regions":` + regions + `}]}}}}`
		r := httptest.NewRequest("POST", "/v1/domains?deploy=true&dryRun=true", strings.NewReader(body))
		r.Host = "127.0.0.1:9001"
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		New(Config{Control: newFake()}).ServeHTTP(w, r)
		if got := w.Body.String(); !strings.Contains(got, want) || (w.Code == 200) != !strings.Contains(want, "--link") {
			t.Errorf("%s: %d %s, want %s", regions, w.Code, got, want)
		}
	}
}

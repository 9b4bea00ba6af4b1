package console

import (
	"encoding/json"
	"math"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// statsOf returns the statistics of a shop whose backend fails for a while.
func statsOf(from, to, step int64, endpoint string) api.Stats {
	s := api.Stats{Domain: "shop", From: from, To: to, Step: step, Missing: []string{}, Points: []api.StatsPoint{}}
	s.Sum.Refusals = map[string]uint64{}
	now := time.Now().Unix()
	for at := from; at < min(to, now); at += step {
		part := float64(min(step, now-at)) // the current step is incomplete
		for i, name := range []string{"GET /orders/{id}", "POST /orders", ""} {
			if endpoint != "" && endpoint != name {
				continue
			}
			n := uint64(part * (40 + 12*math.Sin(float64(at)/700) - float64(13*i)))
			p := api.StatsPoint{At: at, Endpoint: name}
			p.Total, p.Failures, p.MeanMillis, p.P50Millis, p.P99Millis, p.BytesOut = n, n/50, 14, 11, 40+8*math.Sin(float64(at)/300), 900*n
			if age := now - at; name == "GET /orders/{id}" && age > 900 && age < 1900 {
				p.ServerErrors, p.P99Millis = n/4, 480
				p.Failures += p.ServerErrors
			}
			if name == "" {
				p.Failures, p.ServerErrors, p.ByGateway = n, 0, n
				s.Sum.Refusals["40401"] += n
			} else {
				s.Sum.Refusals["20004"] += n / 60
			}
			p.Successes = n - p.Failures
			s.Sum.Total, s.Sum.Failures, s.Sum.ServerErrors, s.Sum.ByGateway, s.Sum.BytesOut = s.Sum.Total+n, s.Sum.Failures+p.Failures, s.Sum.ServerErrors+p.ServerErrors, s.Sum.ByGateway+p.ByGateway, s.Sum.BytesOut+p.BytesOut
			s.Points = append(s.Points, p)
		}
	}
	s.Sum.Successes, s.Sum.P50Millis, s.Sum.P99Millis, s.Sum.MeanMillis = s.Sum.Total-s.Sum.Failures, 11, 212, 16
	return s
}

// TestStatistics checks that the page shows errors separately, explains codes, marks deploys, keeps a dragged
// range in the URL, and draws no chart without data.
func TestStatistics(t *testing.T) {
	f := newFake()
	f.say("/v1/domains", 200, `[{"key":"shop","name":"Shop","draftRevision":3,"deployedRevision":3,"endpoints":2,"publicUrls":["https://api.shop.example/v1"]},{"key":"quiet","name":"Quiet","draftRevision":1,"deployedRevision":1,"endpoints":2}]`)
	f.tell("/v1/audit", []api.Audit{{At: time.Now().Add(-32 * time.Minute).UTC().Format(time.RFC3339), Name: "kim", Role: "admin", Action: "deploy", Domain: "shop", Revision: 2},
		{At: time.Now().Add(-15 * time.Minute).UTC().Format(time.RFC3339), Name: "lee", Role: "admin", Action: "rollback", Domain: "shop", Revision: 1}})
	f.HandleFunc("/v1/domains/{key}/stats", func(w http.ResponseWriter, r *http.Request) {
		n := func(name string) int64 { v, _ := strconv.ParseInt(r.FormValue(name), 10, 64); return v }
		s := statsOf(n("from"), n("to"), n("step"), r.FormValue("endpoint"))
		if r.PathValue("key") == "quiet" {
			s.Sum, s.Points = api.CallStats{}, []api.StatsPoint{}
		}
		_ = json.NewEncoder(w).Encode(s)
	})
	b, url := f.open(t)
	b.goes(url + "/console/#/statistics/shop") // the URL format of earlier releases
	b.sees("Requests per second")
	b.sees("40401: no route matches")
	b.sees("20004: quota exhausted")
	b.each("statistics")
	b.shot("console-statistics", 640)
	box := eval[[]float64](b, `(() => { const chart = document.querySelector(".chart.dragged"); chart.scrollIntoView(); const box = chart.getBoundingClientRect(); return [box.left, box.top, box.width]; })()`)
	mouse := func(kind input.MouseType, part float64) chromedp.Action {
		return input.DispatchMouseEvent(kind, box[0]+part*box[2], box[1]+50).WithButton(input.Left).WithButtons(1).WithClickCount(1)
	}
	// After a resize, the page ignores the pointer until it has redrawn its charts.
	poll.Until(t, "the pointer shows values", func() error {
		b.run(mouse(input.MouseMoved, 0.3), mouse(input.MouseMoved, 0.4))
		tip := eval[string](b, `document.querySelector(".tip").textContent`)
		return poll.That(strings.Contains(tip, "2xx and 3xx") && strings.Contains(tip, "4xx") && strings.Contains(tip, "5xx"), tip)
	})
	address := ""
	poll.Until(t, "the address keeps the range", func() error {
		b.run(mouse(input.MousePressed, 0.4), mouse(input.MouseMoved, 0.6), mouse(input.MouseReleased, 0.6))
		address = eval[string](b, "location.hash")
		return poll.That(strings.Contains(address, "from=") && strings.Contains(address, "to="), address)
	})
	b.press("Only GET /orders/{id}")
	b.goes("about:blank")
	b.goes(url + "/console/" + eval[string](b, "'"+address+"'"))
	b.sees("Requests per second")
	b.each("statistics-range")
	b.goes(url + "/console/#/domains/quiet?last=900")
	b.sees("There were no requests in this period.")
	if n := eval[int](b, `document.querySelectorAll("figure").length`); n != 0 {
		t.Errorf("%d charts without data", n)
	}
	b.each("statistics-empty")
	b.sound(host(url))
}

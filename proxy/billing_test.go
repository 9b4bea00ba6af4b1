package proxy

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// invoice is a Quota that keeps the usage record of one limit per stage, as the ledger would.
type invoice struct {
	onlyTakes
	mu sync.Mutex
	// billed is the recorded units per stage. open is the number of unsettled reservations.
	billed [2]int64
	open   int
}

func (v *invoice) add(stage quota.Stage, units int64, open int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.billed[stage] += units
	v.open += open
}

// reset returns the state of the invoice and clears it.
func (v *invoice) reset() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	state := fmt.Sprint(v.billed, v.open)
	v.billed, v.open = [2]int64{}, 0
	return state
}

func (v *invoice) Take(c *quota.Request) (quota.Verdict, error) {
	switch {
	case c.Stage == quota.AfterAuth && c.Domain == "exhausted":
		return quota.Verdict{ByCaller: true}, nil
	case c.Stage == quota.AfterAuth && c.Domain == "undecided":
		return quota.Verdict{}, io.ErrNoProgress
	}
	c.Receipt.Issuer = v
	c.Receipt.Items = append(c.Receipt.Items, quota.ReceiptItem{Counter: quota.ID{Rule: uint64(c.Stage)}})
	if c.Reserve {
		v.add(c.Stage, 0, 1)
		return quota.Verdict{Admitted: true, Reservation: invoiceReservation{v, c.Stage}}, nil
	}
	v.add(c.Stage, int64(c.Cost()), 0)
	return quota.Verdict{Admitted: true}, nil
}

func (v *invoice) Void(items []quota.ReceiptItem, units uint64) {
	for _, item := range items {
		v.add(quota.Stage(item.Counter.Rule), -int64(units), 0)
	}
}

type invoiceReservation struct {
	*invoice
	stage quota.Stage
}

func (r invoiceReservation) Settle(units uint64) { r.add(r.stage, int64(units), -1) }
func (r invoiceReservation) Refund(bool)         { r.add(r.stage, 0, -1) }

// TestOnlyServedRequestsAreBilled checks that a request stays in the usage records only if it was sent to a
// backend or answered by a mock.
func TestOnlyServedRequestsAreBilled(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200)).url()
	failing := startRecorder(t, says("HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n")).url()
	garbled := startRecorder(t, says("not HTTP\r\n\r\n")).url()
	const (
		early  = `"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":3600}]}`
		both   = `"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":3600},{"maxUsageQuota":90,"resetTimeSeconds":3600,"by":"consumer"}]}`
		busy   = `,"CONCURRENCY":{"limits":[{"max":1}]}`
		cost   = `GET /** "USAGE_COST":{"units":3}`
		header = `GET /** "USAGE_COST":{"units":3,"settleHeader":"X-Units"}`
	)
	cases := []struct {
		api, backend, plugins, route, key string
		status                            int
		want                              [2]int64
	}{
		{"served", up, both, cost, "tg_kim", 200, [2]int64{3, 3}},
		{"failing", failing, both, cost, "tg_kim", 500, [2]int64{3, 3}},
		{"garbled", garbled, both, cost, "tg_kim", 502, [2]int64{3, 3}},
		{"mock", up, both, cost + `,"MOCK":{"statusCode":404,"body":"m"}`, "tg_kim", 404, [2]int64{3, 3}},
		{"unreachable", vacant(t).url(), both, cost, "tg_kim", 502, [2]int64{}},
		{"busy", up, both + busy, cost, "tg_kim", 429, [2]int64{}},
		{"busy-reserved", up, both + busy, header, "tg_kim", 429, [2]int64{}},
		{"stranger", up, early, cost, "tg_lee", 401, [2]int64{}},
		{"stranger-reserved", up, both, cost, "tg_lee", 401, [2]int64{}},
		{"exhausted", up, both, cost, "tg_kim", 403, [2]int64{}},
		{"undecided", up, both, cost, "tg_kim", 503, [2]int64{}},
	}
	v := new(invoice)
	g := startGateway(t, func(c *Config) {
		c.Quota, c.Keys = v, consumers{}
		c.Places = placesFunc(func(*slots.Request) (slots.Verdict, error) { return slots.Verdict{Level: quota.OfDomain}, nil })
	})
	for i, c := range cases {
		g.deploy(t, uint64(i+2), parsed(t, c.api, c.backend, c.plugins, c.route))
		a := ask(t, g.addr, strings.Join([]string{"GET /" + c.api + "/x HTTP/1.1", "Host: h", "X-Api-Key: " + c.key, "\r\n"}, "\r\n"))
		if got, want := v.reset(), fmt.Sprint(c.want, 0); a.StatusCode != c.status || got != want {
			t.Errorf("%s: status %d, billed units and open reservations %s; want %d and %s", c.api, a.StatusCode, got, c.status, want)
		}
	}
}

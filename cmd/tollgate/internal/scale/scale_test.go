package scale

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

var prepaid = flag.Bool("prepaid", false, "also give each consumer in BenchmarkMillion a balance and a daily meter")

const (
	shop = "/v1/apis/shop"
	// prober is the consumer whose requests run during every measurement.
	prober = "prober"
)

func consumerID(i int) string { return fmt.Sprintf("customer-%07d", i) }

func row(id, plan string) string {
	return fmt.Sprintf(`{"id":%q,"plan":%q,"sha256":["%x"]}`, id, plan, sha256.Sum256([]byte(id)))
}

func importBody(from, to int, plan string) string {
	var rows []string
	for i := from; i < to; i++ {
		rows = append(rows, row(consumerID(i), plan))
	}
	return `{"consumers":[` + strings.Join(rows, ",") + "]}"
}

func (n *node) topUp(id string) {
	n.call("POST "+shop+"/consumers/"+id+"/balance", `{"id":"first","amount":1000000}`)
}

const (
	plainProduct   = `products: {shop: {apis: chat, limits: {max: 100000, per: month, by: consumer}}}`
	prepaidProduct = `products: {shop: {apis: chat, prepaid: true, limits: [
  {max: 100000, per: month, by: consumer}, {max: unlimited, per: day, by: consumer}]}}`
)

// deploy creates a product and the prober.
func (n *node) deploy(product string) {
	n.call("POST /v1/apis?deploy=true",
		`apis: {chat: {backend: "http://127.0.0.1:8100", auth: apiKey, routes: {/x: {respond: {body: ok}}}}}`)
	n.call("POST /v1/apis?deploy=true", product)
	n.call("POST "+shop+"/consumers", `{"consumers":[`+row(prober, "")+"]}")
	if product == prepaidProduct {
		n.topUp(prober)
	}
	if n.Failed() {
		n.FailNow()
	}
}

// BenchmarkMillion measures a node's memory with a million consumers, and the jobs that must not scan all of them.
func BenchmarkMillion(b *testing.B) {
	const consumers, perImport = 1_000_000, 250_000
	n := startNode(b, b.TempDir())
	if *prepaid {
		n.deploy(prepaidProduct)
	} else {
		n.deploy(plainProduct)
	}

	for from := 0; from < consumers; from += perImport {
		body := importBody(from, from+perImport, "free")
		n.measure("import 250,000", func() { n.call("POST "+shop+"/consumers", body) })
	}
	if *prepaid {
		n.measure("top-ups", func() { forEach(consumers, n.topUp) })
	}
	n.measure("traffic", func() { forEach(consumers, n.request) })

	for range 3 {
		n.measureCall("Quotas tab", "GET "+shop+"/quota?top=20&holders=true")
	}
	n.measure("overview", func() {
		if text := n.call("GET /v1/overview", ""); !strings.Contains(text, `"caller":`) {
			b.Errorf("the overview names no customer: %s", text)
		}
	})
	n.measureCall("summary", "GET "+shop+"/summary")
	n.measureCall("one customer's usage", "GET /v1/usage?domain=shop&running=true&by=day&caller="+consumerID(7))
	n.measureCall("empty refund", "POST "+shop+"/balances/refund")

	n.measureCall("Usage, first page", "GET "+shop+"/statement?limit=100")
	n.measureCall("Usage, second page", "GET "+shop+"/statement?limit=100&offset=100")
	n.measureCall("Usage as CSV", "GET "+shop+"/statement?csv=true")
	n.measureCall("usage by consumer", "GET /v1/usage?domain=shop&running=true&by=consumer")

	body := importBody(0, perImport, "pro")
	n.measure("change 250,000 plans", func() { n.call("POST "+shop+"/consumers", body) })
}

// BenchmarkUsage measures the console's Usage page with 100,000 consumers and 30 days of a daily meter.
func BenchmarkUsage(b *testing.B) {
	const consumers = 100_000
	dataDir := b.TempDir()
	month := time.Date(time.Now().Year()-1, time.December, 1, 0, 0, 0, 0, time.UTC)
	writeHistory(b, filepath.Join(dataDir, "usage"), consumers, month)

	n := startNode(b, dataDir)
	n.deploy(prepaidProduct)
	n.call("POST "+shop+"/consumers", importBody(0, consumers, "free"))

	page := "GET " + shop + "/statement?limit=100&month=" + month.Format("2006-01")
	n.measure("first page", func() {
		if text := n.call(page, ""); !strings.Contains(text, `"id":"customer-`) {
			b.Errorf("the statement has no customers: %.300s", text)
		}
	})
	n.measureCall("second page", page+"&offset=100")
	n.measureCall("in another order", page+"&offset=100&sort=name")
	n.topUp(consumerID(1))
	n.measureCall("after a top-up", page+"&offset=200")
}

// writeHistory stores 30 days of usage, as restoring another cluster's backup would.
func writeHistory(b *testing.B, dir string, consumers int, month time.Time) {
	daily := quota.LimitName{By: quota.ByConsumer, Period: quota.Period{Unit: quota.Day, Zone: "UTC"}}
	records := make([]quota.Record, consumers)
	for i := range records {
		records[i].Source = quota.Source{Rule: 1, Owner: "shop", Name: daily, Meter: true}
		records[i].Caller = quota.DigestOf(quota.Seed{}, []byte(consumerID(i)))
		records[i].Units = int64(1 + i*7919%5000)
	}

	files := must(usage.Open(dir, slog.New(slog.DiscardHandler)))
	index := uint64(0)
	for day := 1; day <= 30; day++ {
		ends := month.AddDate(0, 0, day).UnixMilli()
		for i := range records {
			records[i].Ends = ends
		}
		for part := range slices.Chunk(records, 1000) {
			index++
			files.Add(usage.Batch{Index: index, At: ends, Records: part})
		}
	}

	written := must(filepath.Glob(filepath.Join(dir, "*.open")))[0]
	archive := filepath.Join(dir, fmt.Sprintf("earlier.%016x.archive", index))
	if err := errors.Join(files.Close(), os.Rename(written, archive)); err != nil {
		b.Fatal(err)
	}
}

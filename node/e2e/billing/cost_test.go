package billing

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestReportedCosts(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		w.Header()["X-Cost"] = query["header"]
		status, _ := strconv.Atoi(query.Get("status"))
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"used":%s}`, query.Get("body"))
	}))
	t.Cleanup(backend.Close)
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	const header = "header:X-Cost"
	working, down := `"backend":"`+backend.URL+`"`, `"backend":"http://`+nodetest.FreeAddr(t)+`"`
	for i, one := range []struct {
		serves, charge, query string
		want                  uint64
	}{
		{working, header, "status=400", 0},
		{working, header, "status=500", 0},
		{working, header, "status=500&header=7", 7},
		{working, header, "status=500&header=7&header=8", 100},
		{working, header, "status=200", 100},
		{working, header, "status=200&header=5000.5", 5001},
		{working, header, "status=200&header=1000000001", 1_000_000_001},
		{working, "/used", "status=200&body=5000.5", 5001},
		{working, "/used", "status=200&body=1000000001", 1_000_000_000},
		{working, "/used", "status=500&body=1e30", 1_000_000_000},
		{down, header, "", 0},
		{down + `,"respond":{"status":404}`, header, "", 0},
		{down + `,"respond":{"headers":{"X-Cost":"7"}}`, header, "", 7},
	} {
		name := fmt.Sprint("a", i)
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", fmt.Sprintf(`{"apis":{%q:{%s,"limits":"1000/h","cost":{"reserve":100,"charge":%q}}}}`, name, one.serves, one.charge)).WantStatus(t, 200)
		e2e.Get(t, n, "/"+name+"/x?"+one.query)
		poll.Until(t, fmt.Sprintf("%+v is charged", one), func() error {
			r := n.Store().Readings(name, 0)[0]
			return poll.That(r.Window != 0 && r.Reserved == 0 && r.Used == one.want, r)
		})
	}
}

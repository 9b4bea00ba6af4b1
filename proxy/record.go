package proxy

import (
	"io"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/server/http1"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/store/quota"
)

// levels are the levels of quotas in logs and metrics.
var levels = [...]string{quota.NoLevel: "", quota.OfProduct: "product", quota.OfDomain: "domain", quota.OfEndpoint: "endpoint"}

// record records the outcome of the request. The rest is recorded when the response has ended.
func (c *exchange) record(code int, length int64) {
	t := &c.outcome
	reserved, charged := c.Reserved()
	*t = telemetry.Outcome{
		Series: c.series, Trace: c.trace, Host: c.Upstream.Forwarded.Host, Scheme: c.Upstream.Forwarded.Scheme,
		Sent: length, Charged: charged, Log: c.proxy.cfg.AccessLog,
		Entry: accesslog.Entry{
			Time: c.downstream.Began(), RequestID: c.ID, ClientAddress: c.Upstream.Forwarded.Client,
			Method: c.Request.Method, Path: c.Request.Target,
			Domain: c.key(), Endpoint: c.endpoint, PublicURL: c.publicURL,
			Status: c.Response.Status, ResultCode: code,
			Plugin: c.By, QuotaUnits: c.Units, QuotaReserved: reserved, QuotaLevel: levels[c.Level], Waited: c.Waited, Shadowed: c.Shadowed, ClientError: c.ClientError,
			Upstream: c.Server, UpstreamTime: c.ServerTook,
		},
	}
	if t.Consumer, t.Product = c.sender(); t.Product != "" {
		t.Sold = c.domain.soldBy(t.Product)
	}
	if t.Log != nil {
		if c.trace != nil {
			t.TraceID = []byte(c.trace.ID())
		} else {
			t.TraceID = traceID(c.Request.Fields)
		}
	}
	if !c.proxy.cfg.LogQueries {
		t.Path = withoutQuery(t.Path)
	}
	c.downstream.Record(t)
}

// respondUnread sends an error to a client whose request is not read, and logs the error.
func (p *Proxy) respondUnread(to io.Writer, address []byte, say *apierror.Sealed) error {
	var bodyBuffer [2 * 16]byte
	id, begun := newID(&bodyBuffer), time.Now()
	_, err := to.Write(http1.RawResponse(say, id, p.clock.date(begun)))
	if log := p.cfg.AccessLog; log != nil {
		e := accesslog.Entry{
			Time: begun, RequestID: id, ClientAddress: address,
			Status: say.Status, ResultCode: say.Code, BytesOut: int64(len(say.Body)), Total: time.Since(begun),
		}
		if err != nil {
			e.BytesOut, e.Cut = 0, accesslog.Client
		}
		log.Put(log.Record(&e))
	}
	return err
}

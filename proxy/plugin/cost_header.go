package plugin

import (
	"bytes"
	"errors"
	"math"
	"strconv"

	"github.com/tollgate/tollgate/proxy/plugin/jsonscan"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// headerCharge reads the cost from a response header. The zero value does nothing.
type headerCharge struct {
	// settle names the response header that reports the actual cost, if any. unsettled counts responses without a
	// valid cost, and overReserve counts units charged beyond the reservation.
	settle                 []byte
	unsettled, overReserve Counter
}

func newHeaderCharge(env *Env, cost *config.UsageCost) headerCharge {
	if cost == nil || cost.SettleHeader == "" {
		return headerCharge{}
	}
	return headerCharge{[]byte(cost.SettleHeader), env.Unsettled, env.OverReserve}
}

// report passes the cost in the header to the charge. An error response without the header is free. Any other
// response without a valid cost is charged the reservation.
func (p *headerCharge) report(e *Exchange) {
	if p.settle == nil {
		return
	}

	value, _ := e.Response.Fields.Only(p.settle)
	units, valid := parseCost(value)
	if !valid {
		if _, present := e.Response.Fields.Value(p.settle); present || e.Response.Status < 400 {
			p.unsettled.Inc()
			return
		}
	}

	charge := &e.accounting().charge
	if excess := units - int64(charge.Units()); excess > 0 && charge.AwaitsCost() {
		p.overReserve.Add(float64(excess))
	}
	charge.Report(uint64(units))
}

// reportUnseen is report for a request that has failed, if that is only because its client has left after the header.
func (p *headerCharge) reportUnseen(e *Exchange, err error) {
	if err == upstream.ErrLeft && e.hasStatus() && e.accounting().charge.IsForwarded() {
		p.report(e)
	}
}

// parseCost parses an unsigned decimal number, which it rounds up and caps at jsonscan.MaxUnits.
func parseCost(value []byte) (units int64, ok bool) {
	// ParseFloat would also accept signs, hexadecimal numbers, "inf" and "nan".
	if len(value) == 0 || value[0] == '+' || value[0] == '-' || len(bytes.TrimLeft(value, "0123456789.eE+-")) > 0 {
		return 0, false
	}

	cost, err := strconv.ParseFloat(string(value), 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return 0, false
	}
	return int64(math.Ceil(min(cost, jsonscan.MaxUnits))), true
}

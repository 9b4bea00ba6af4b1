package config

import "github.com/tollgate/tollgate/store/quota"

// balanceLimit returns the limit that makes requests pay from their consumer's balance. Its period only decides how
// the usage records are cut, so it is chosen to line up with the records of the product's other limits.
func (p *Product) balanceLimit(others []quota.Limit) quota.Limit {
	period, zoned := quota.Period{Unit: quota.Day, Zone: "UTC"}, false
	for i := range others {
		l := &others[i]
		if !l.IsRecorded() {
			continue
		}
		if l.Seconds() < int64(quota.Day.Seconds()) {
			period.Unit = quota.Hour
		}
		if !zoned && l.Period.Unit != quota.NoUnit {
			period.Zone, zoned = l.Period.Zone, true
		}
	}
	return quota.BalanceLimit(period, p.LowBalance)
}

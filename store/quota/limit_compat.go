package quota

// The public Go packages expose Limit through config.Unit, so its methods keep their released names too.

// Most is the former name of HighestMax.
//
// Deprecated: Use [Limit.HighestMax].
func (l *Limit) Most() uint64 { return l.HighestMax() }

// Least is the former name of LowestMax.
//
// Deprecated: Use [Limit.LowestMax].
func (l *Limit) Least() uint64 { return l.LowestMax() }

// IsForOwn is the former name of TakesMaxFromRequest.
//
// Deprecated: Use [Limit.TakesMaxFromRequest].
func (l *Limit) IsForOwn() bool { return l.TakesMaxFromRequest() }

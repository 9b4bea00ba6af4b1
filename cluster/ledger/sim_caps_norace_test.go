//go:build !race

package ledger

// capMutations remove the safeguards of spending caps.
var capMutations = map[string]seededMutation{
	"a target counts the API's limits again": {0, sourceChange{
		"class.go", "if !deployed.IsCap() {", "if true {"}},
	"a target counts the product's limits again": {0, sourceChange{
		"class.go", "return l.capClass(all[req.Owner], req.Endpoint)", `own := l.capClass(all[req.Owner], req.Endpoint)
		if product := all[req.Product][""]; own != nil && product != nil {
			return own.with(jointKey{product: req.Product}, &product[quota.AfterAuth])
		}
		return own`}},
	"a target without caps falls back to the API's limits": {0, sourceChange{
		"class.go", "return &l.noRules\n}", `return &api[""][quota.AfterAuth]}`}},
	"a target ignores its caps": {0, sourceChange{
		"class.go", "return &cls[capIndex]", "return &cls[capIndex-1]"}},
	"a cap is leased": {0, sourceChange{
		quotaKinds, `"cap"}`, `"cap", Leases: true}`}},
	"the log remembers a rejection": {0, sourceChange{
		"../../store/quota/decide.go", "!p.c.kind().Traits().RemembersRejection", "false"}},
	"a node remembers a rejection": {0, sourceChange{
		quotaKinds, `"cap"}`, `"cap", NodesReject: true}`}},
	"a cap is billed": {0, sourceChange{
		quotaKinds, `"cap"}`, `"cap", Records: true}`}},
	"reserved units can be spent again": {0, sourceChange{
		"../../store/quota/decide.go", "min(n, p.c.free()/units)", "min(n, (p.c.free()+w.reserved(s)*bit(p.c.rule.limit.IsCap()))/units)"}},
	"a target that was passed over keeps the reservation": {0, sourceChange{
		"reservation.go", "if units < p.units {", "if units == 0 && p.rule.IsCap() {\n} else if units < p.units {"}},
	"the log settles units that it has not heard of": {592, sourceChange{
		"reservation.go", "if le != nil {\n\t\tunreported", "if le != nil && le.reserved >= s.Reserved {\n\t\tunreported"}},
	"an abandoned request keeps its reservation": {0, sourceChange{
		"applier.go", "if toAdmit > 0 {\n\t\ta.returnAbandoned(",
		"if toAdmit > 0 && !group[0].class.rules[0].IsCap() {\n\t\ta.returnAbandoned("}},
}

//go:build !race

package ledger

const (
	quotaBalance = "../../store/quota/balance.go"
	quotaKinds   = "../../store/quota/kind.go"
	quotaPayer   = "../../store/quota/balance_decide.go"
)

// balanceMutations remove the safeguards of balances.
var balanceMutations = map[string]seededMutation{
	"reserved units can be spent again": {0, sourceChange{
		quotaPayer, "a.free()/uint64(p.units)", "(a.free()+a.reserved())/uint64(p.units)"}},
	"a settlement takes more than the balance has": {3, sourceChange{
		quotaPayer, "min(cost, a.free())", "cost"}},
	"a balance is leased": {1, sourceChange{
		quotaKinds, `"balance",`, `"balance", Leases: true,`}},
	"the balance pays while the allowance is leased or reserved": {1, sourceChange{
		quotaPayer, "if p.final {\n\t\treturn", "if true {\n\t\treturn"}},
	"the allowance rejects what it cannot pay": {2, sourceChange{
		quotaPayer, "first.N = n", "first.N = t.N"}},
	"a node rejects what the allowance cannot pay": {2, sourceChange{
		quotaKinds, `"allowance",`, `"allowance", NodesReject: true,`}},
	"an abandoned request keeps its reservation": {0, sourceChange{
		"applier.go", "if reserve || balance&(1<<i) != 0 {", "if reserve {"}},
	"a repeated top-up counts again": {0, sourceChange{
		quotaBalance, "t.ID == topUp.ID }); i >= 0 {", "t.ID == topUp.ID }); i >= 0 && a.topUps[i].Amount != amount {"}},
	"a correction takes reserved units": {10, sourceChange{
		quotaBalance, "uint64(-amount) > a.free():", "uint64(-amount) > a.free()+a.reserved():"}},
	"a dead node's reservations return to the balance": {0, sourceChange{
		quotaBalance, "a.lost += h.units", ""}},
	"a restored balance settles earlier requests": {62, sourceChange{
		quotaPayer, " || r.Counter.Rule <= s.balances.restored", ""}},
	"a restore keeps the backup's reservations": {0, sourceChange{
		quotaBalance, "a.loseHolds(func(holder) bool { return false })", ""}},
}

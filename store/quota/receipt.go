package quota

// Receipt lists the recorded windows in which an admitted request was counted, so that its units can be
// removed from the usage records if the gateway rejects the request later. Unlike a Reservation, it takes
// no lock and needs no further action when the request is served. The zero Receipt is empty.
type Receipt struct {
	// Issuer is the ledger that added the items.
	Issuer Voider
	Items  []ReceiptItem
}

// ReceiptItem is one counter that counted the request.
type ReceiptItem struct {
	Counter ID
	// Window is the serial of the window. It is 0 for a shadow limit, because nodes charge those without
	// learning the window.
	Window int64
}

// Voider corrects usage records. Void may be called concurrently, does not block, and does not keep items.
type Voider interface {
	Void(items []ReceiptItem, units uint64)
}

// Void removes the request's units from the usage records and empties the receipt. The units still count
// against the limits. If the request has a Reservation, settle it first and pass the settled units.
func (r *Receipt) Void(units uint64) {
	if len(r.Items) > 0 && units > 0 {
		r.Issuer.Void(r.Items, units)
	}
	r.Clear()
}

// Clear empties the receipt and keeps its memory.
func (r *Receipt) Clear() { r.Items = r.Items[:0] }

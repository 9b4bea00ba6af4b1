package usage

import (
	"iter"

	"github.com/tollgate/tollgate/store/quota"
)

// Running is the usage that had no records yet after a log entry. A query that includes it ignores the records of later
// entries, so a window that is recorded during the query still counts once.
type Running struct {
	// Index is the entry's log index, and At is the cluster time of the capture, in ms.
	Index uint64
	At    int64
	// Records can be read repeatedly.
	Records iter.Seq[quota.Record]
	// RecordsOf, if set, returns a part of Records that is enough for a Query.Caller.
	RecordsOf func(caller string) iter.Seq[quota.Record]
}

// runningBatchSize is the number of provisional records per batch.
const runningBatchSize = 1024

// batches visits the records in batches that are marked as provisional.
func (r *Running) batches(caller string, visit func(*Batch) error) error {
	records := r.Records
	if r.RecordsOf != nil {
		records = r.RecordsOf(caller)
	}

	b := &Batch{At: r.At, provisional: true}
	for record := range records {
		b.Records = append(b.Records, record)
		if len(b.Records) < runningBatchSize {
			continue
		}
		if err := visit(b); err != nil {
			return err
		}
		b.Records = b.Records[:0]
	}
	return visit(b)
}

package admin

import (
	"maps"
	"net/http"
	"slices"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// An apply also depends on what it leaves alone. Otherwise two simultaneous applies that change different APIs would
// both succeed, and leave a mixture that neither has asked for.

// addUnchanged makes the apply depend on the documents that the client has left out because they are already live.
func (a *applyAttempt) addUnchanged(body api.Apply) {
	for _, key := range slices.Sorted(maps.Keys(body.Unchanged)) {
		entry, exists := a.before.Entry(key)
		_, declared := a.declared[key]
		switch err := a.r.checkScope(printable(key)); {
		case a.hasListedEnough():
			return
		case err != nil:
			a.rejectOnError(printable(key), err)
		case declared:
			a.rejectOnError(key, rejection(http.StatusUnprocessableEntity, "%q cannot be both deployed and unchanged", key))
		case !exists || body.Unchanged[key] != etag(entry.Draft.Serial):
			a.rejectOnError(printable(key), staleDraft(printable(key)))
		default:
			a.set = append(a.set, catalog.Keep(key, ifUnchanged(&entry)))
		}
	}
}

// unnamed returns the APIs and products in the token's scope that the change set doesn't mention.
func (a *applyAttempt) unnamed(state *catalog.State) (keys []string) {
	named := make(map[string]bool, len(a.set))
	for i := range a.set {
		named[a.set[i].Subject()] = true
	}

	for _, summary := range a.r.scope().summaries(state.Summaries()) {
		if !named[summary.Key] && !config.IsLimitsKey(summary.Key) {
			keys = append(keys, summary.Key)
		}
	}
	return keys
}

// checkComplete returns an error if the apply is meant to cover the whole scope, but something else has been created.
func (a *applyAttempt) checkComplete(body api.Apply, now *catalog.State) error {
	if !body.Prune && !body.Complete {
		return nil
	}

	switch others := a.unnamed(now); {
	case others == nil:
		return nil
	case body.Prune:
		return errOutdated
	default:
		a.rejectOnError(others[0], rejection(http.StatusPreconditionFailed,
			"%q has been created since the documents were compared; check the changes, and apply them again", others[0]))
		return a.failure()
	}
}

package overlay

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/spelling"
)

// missing reports an entry for an endpoint that the document does not have. The program has probably
// renamed the endpoint, so the message names the nearest one. method is empty for a whole path.
func (a *adding) missing(entry *node, at []string, method, path string) {
	a.absent = append(a.absent, func() { a.fail(entry, at, "%s", a.missingText(entry, method, path)) })
}

func (a *adding) missingText(entry *node, method, path string) string {
	message := "is not in " + a.document
	if path == all || method == all {
		message = "matches no endpoint of " + a.document
	}
	if path == all {
		return message
	}
	if a.spellings == nil {
		a.spellings = map[string]string{}
		for _, item := range slices.Backward(a.items(all)) {
			a.spellings[loosePath(item.key)] = item.key
		}
	}
	if other, ok := a.spellings[loosePath(path)]; ok && method == "" && other != path {
		return message + ", which has " + other + ": letter case and a slash at the end count"
	}
	if method == "" && entry.isObject() && len(entry.parts()) > 0 { // the first operation tells paths apart
		method = strings.ToLower(entry.parts()[0].key)
	}
	if near := a.nearest(method, path); near != "" {
		message += "; the nearest endpoint is " + near
	}
	if strings.Contains(path, all) {
		return message + `. Only "*" alone stands for all paths`
	}
	return message + ". If the document leaves an endpoint out, write it under add"
}

func loosePath(path string) string { return strings.ToLower(strings.TrimRight(path, "/")) }

// maxCompared bounds how many entries are compared with all endpoints. Beyond it, the file probably
// belongs to another document.
const maxCompared = 50

// nearest is the endpoint of the document that is most like another one. Endpoints that the file has an
// entry for, or that another file has added, are less likely.
func (a *adding) nearest(method, path string) (name string) {
	if a.compared++; a.compared > maxCompared {
		return ""
	}
	least := 0.0
	for _, item := range a.items(all) {
		distance := difference(path, item.key)
		for _, m := range a.operations(item) {
			d := distance
			if method != all && m.key != method {
				d += 0.6
			}
			if a.named[m] || item.from != a.to.from {
				d++
			}
			if name == "" || d < least {
				name, least = strings.ToUpper(m.key)+" "+item.key, d
			}
		}
	}
	return name
}

// difference is how many segments must be added, removed or changed to make one path of another. A
// segment that is changed a little counts less.
func difference(a, b string) float64 {
	from, to := strings.Split(a, "/"), strings.Split(b, "/")
	last := make([]float64, len(to)+1)
	for j := range last {
		last[j] = float64(j)
	}
	for i := range from {
		row := make([]float64, len(to)+1)
		row[0] = float64(i + 1)
		for j := range to {
			row[j+1] = min(last[j]+change(from[i], to[j]), last[j+1]+1, row[j]+1)
		}
		last = row
	}
	return last[len(to)]
}

// change is how much two segments differ, from 0 to 1.
func change(a, b string) float64 {
	switch {
	case a == b:
		return 0
	case strings.HasPrefix(a, "{") != strings.HasPrefix(b, "{"):
		return 1
	case strings.HasPrefix(a, "{"): // the name of a parameter says less
		return 0.3
	}
	share := float64(spelling.Distance(strings.ToLower(a), strings.ToLower(b))) / float64(max(len(a), len(b)))
	if share > 0.5 { // other words, whatever letters they share
		return 0.8
	}
	return share
}

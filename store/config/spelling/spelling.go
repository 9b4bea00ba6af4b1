// Package spelling suggests corrections for misspelled names.
package spelling

import "strings"

// Nearest returns the candidate that was most likely meant by the given name, or "" if none is close. A
// candidate is close if it differs in at most two letters or a third of the letters, ignoring case and word
// separators.
func Nearest(name string, names []string) string {
	normalize := func(s string) string {
		return strings.ToLower(strings.NewReplacer("-", "", "_", "", ".", "").Replace(s))
	}

	best := ""
	bestDistance := max(2, len(name)/3) + 1
	for _, candidate := range names {
		d := Distance(normalize(name), normalize(candidate))
		if d < bestDistance && d < len(normalize(candidate)) {
			best = candidate
			bestDistance = d
		}
	}
	return best
}

// Distance returns the edit distance between a and b in bytes. Swapping two adjacent bytes counts as one edit.
func Distance(a, b string) int {
	twoAbove := make([]int, len(b)+1)
	above := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		reused := twoAbove
		twoAbove = above
		above = row
		row = reused

		row[0] = i + 1
		for j := range len(b) {
			change := above[j]
			if a[i] != b[j] {
				change++
			}
			row[j+1] = min(change, row[j]+1, above[j+1]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], twoAbove[j-1]+1)
			}
		}
	}
	return row[len(b)]
}

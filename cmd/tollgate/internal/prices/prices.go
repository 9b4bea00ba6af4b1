// Package prices converts LiteLLM's price list into the prices block of an llm API, for `tollgate prices`. It rounds
// up, and warns about the prices that the block cannot express.
package prices

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// Convert returns the prices block for the given model names or patterns, as YAML. It returns the warnings even if
// it fails.
func Convert(list List, models []string) (yaml []byte, warnings []string, err error) {
	block := priceBlock{list: list}
	var failures []error
	for _, model := range models {
		failures = append(failures, block.add(model))
	}
	if err := errors.Join(failures...); err != nil {
		return nil, block.warnings, err
	}

	if len(block.lines) > reader.MaxPrices {
		err := fmt.Errorf("%d models match, but an API can have at most %d prices; use a narrower pattern",
			len(block.lines), reader.MaxPrices)
		return nil, block.warnings, err
	}
	return block.yaml(), block.warnings, nil
}

// priceBlock collects the entries of a prices block, in the order in which they were asked for.
type priceBlock struct {
	list     List
	lines    []priceLine
	warnings []string
}

// priceLine is one entry of the block. name is what clients send, and key is the model's name in the list.
type priceLine struct{ name, key, price string }

func (b *priceBlock) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(b.warnings, text) {
		b.warnings = append(b.warnings, text)
	}
}

// add adds the models that one argument names. A pattern skips those that can't be priced.
func (b *priceBlock) add(model string) error {
	if !strings.Contains(model, "*") {
		key, err := b.list.find(model)
		if err != nil {
			return err
		}
		price, err := b.list[key].convert()
		if err != nil {
			return fmt.Errorf("%s %w", cli.Cell(key), err)
		}
		return b.put(key, price)
	}

	keys := b.list.match(model)
	if len(keys) == 0 {
		return fmt.Errorf("no model matches %s%s", cli.Cell(model), b.list.suggest(strings.ReplaceAll(model, "*", "")))
	}

	priced := false
	for _, key := range keys {
		price, err := b.list[key].convert()
		if err != nil {
			b.warn("skipped %s, which %v", key, err)
			continue
		}
		if err := b.put(key, price); err != nil {
			return err
		}
		priced = true
	}
	if !priced {
		return fmt.Errorf("no model that matches %s can be priced", cli.Cell(model))
	}
	return nil
}

func (b *priceBlock) put(key string, price listedPrice) error {
	// Search models use Chat Completions, which reports no searches.
	if price.webSearch > 0 && strings.Contains(key, "-search-") {
		price.webSearch = 0
		price.omitted = append(price.omitted, searchField)
	}

	line := priceLine{name: b.list.clientName(key), key: key, price: price.yaml()}
	if len(line.name) > reader.MaxModelBytes {
		return fmt.Errorf("%s is too long: a model name may have at most %d bytes", cli.Cell(key), reader.MaxModelBytes)
	}

	switch i := slices.IndexFunc(b.lines, func(l priceLine) bool { return l.name == line.name }); {
	case i < 0:
		b.lines = append(b.lines, line)
	case b.lines[i].price != line.price:
		return fmt.Errorf("%s and %s have different prices, but clients call both %s; choose one of them",
			cli.Cell(b.lines[i].key), cli.Cell(key), cli.Cell(line.name))
	}

	if len(price.omitted) > 0 {
		b.warn("%s has prices that the block can't express: %s", key, strings.Join(price.omitted, ", "))
	}

	// In the list, a Gemini model without a prefix is the one on Vertex AI.
	if other := string(config.Gemini) + "/" + key; b.list[other] != nil {
		if direct, err := b.list[other].convert(); err == nil && direct.yaml() != line.price {
			b.warn("%s has the prices of %s; for the Gemini API, ask for %s, which differs",
				key, b.list[key].text("litellm_provider"), other)
		}
	}
	return nil
}

// plainName matches the names that need no quotes in YAML. The digit or separator rules out words such as null.
var plainName = regexp.MustCompile(`^[A-Za-z]+[0-9._/-][A-Za-z0-9._/-]*$`)

func (b *priceBlock) yaml() []byte {
	out := []byte("prices:  # dollars per million tokens\n")
	for _, l := range b.lines {
		name := l.name
		if !plainName.MatchString(name) {
			name = strconv.Quote(name)
		}
		out = fmt.Appendf(out, "  %s: %s\n", name, l.price)
	}
	return out
}

// clientName returns a key of the list without its provider prefix.
func (l List) clientName(key string) string {
	prefix, name, _ := strings.Cut(key, "/")
	if name != "" && prefix != "" && strings.HasPrefix(l[key].text("litellm_provider"), prefix) {
		return name
	}
	return key
}

// directKey returns the key under which a model's own maker sells it, if the list has one.
func (l List) directKey(name string) (key string, found bool) {
	for _, maker := range []config.ProviderType{config.OpenAI, config.Anthropic, config.Gemini} {
		key = string(maker) + "/" + name
		if l[key] != nil {
			return key, true
		}
	}
	return "", false
}

// find returns the key for a model. The prefix may be left out if the model's maker, or only one provider, sells it.
// It may also be added where the list has none.
func (l List) find(model string) (key string, err error) {
	if l[model] != nil {
		return model, nil
	}
	if key, found := l.directKey(model); found {
		return key, nil
	}
	if provider, name, _ := strings.Cut(model, "/"); l[name] != nil && l[name].text("litellm_provider") == provider {
		return name, nil
	}

	sellers := slices.DeleteFunc(slices.Sorted(maps.Keys(l)), func(key string) bool { return l.clientName(key) != model })
	switch len(sellers) {
	case 0:
		return "", fmt.Errorf("the file has no model %s%s", cli.Cell(model), l.suggest(model))
	case 1:
		return sellers[0], nil
	}
	return "", fmt.Errorf("several providers sell %s; choose one of %s",
		cli.Cell(model), cli.Cell(strings.Join(sellers, ", ")))
}

// match returns the keys that a pattern selects, sorted. A pattern without a prefix leaves out the resellers' prices.
func (l List) match(pattern string) (keys []string) {
	syntax, err := regexp.Compile("^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$")
	if err != nil { // invalid UTF-8, which no name has
		return nil
	}

	for _, key := range slices.Sorted(maps.Keys(l)) {
		name := key
		switch hasPrefix := strings.Contains(key, "/"); {
		case strings.Contains(pattern, "/") && !hasPrefix:
			name = l[key].text("litellm_provider") + "/" + key
		case !strings.Contains(pattern, "/") && hasPrefix:
			name = l.clientName(key)
			if direct, _ := l.directKey(name); direct != key || l[name] != nil {
				continue
			}
		}
		if syntax.MatchString(name) {
			keys = append(keys, key)
		}
	}
	return keys
}

// suggest returns the end of an error message that lists the names closest to an unknown one, or "" if none is close.
func (l List) suggest(model string) string {
	const maxSuggestions = 3
	model = strings.ToLower(model)
	distances := map[string]int{}
	for key := range l {
		lower := strings.ToLower(key)
		withoutPrefix := strings.ToLower(l.clientName(key))
		distance := min(spelling.Distance(model, lower), spelling.Distance(model, withoutPrefix)+1)
		if distance <= max(2, len(model)/4) || strings.Contains(lower, model) {
			distances[key] = distance
		}
	}

	near := slices.Sorted(maps.Keys(distances))
	if len(near) == 0 {
		return ""
	}
	slices.SortStableFunc(near, func(a, b string) int { return distances[a] - distances[b] })
	near = near[:min(maxSuggestions, len(near))]
	return "; did you mean " + cli.Cell(strings.Join(near, " or ")) + "?"
}

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// gatewayEnd is how the name of a file ends, before .yaml or .json, that adds plugins to the document
// with the same beginning.
const gatewayEnd = ".gateway"

// gatewayOf is the name, without its end, of the document that a file belongs to. ok is false for a
// document.
func gatewayOf(p *planned) (document string, ok bool) {
	stem := strings.TrimSuffix(p.File, filepath.Ext(p.File))
	if begin := len(stem) - len(gatewayEnd); begin > 0 && strings.EqualFold(stem[begin:], gatewayEnd) && !catalog.IsDocument(p.document.Text) {
		return stem[:begin], true
	}
	return "", false
}

// withGateways puts each file such as shop.gateway.yaml into shop.json or shop.yaml.
func withGateways(files []*planned) (documents []*planned, wrong []error) {
	beside := map[*planned][]overlay.File{}
	var gateways []*planned
	for _, f := range files {
		if _, ok := gatewayOf(f); ok {
			gateways = append(gateways, f)
		} else {
			documents = append(documents, f)
		}
	}
	for _, g := range gateways {
		name, _ := gatewayOf(g)
		var of []*planned
		for _, d := range documents {
			if strings.EqualFold(strings.TrimSuffix(d.File, filepath.Ext(d.File)), name) {
				of = append(of, d)
			}
		}
		switch len(of) {
		case 0:
			wrong = append(wrong, fmt.Errorf("%s: adds plugins to %s.json or %s.yaml, and neither is applied", g.File, name, name))
		case 1:
			beside[of[0]] = append(beside[of[0]], overlay.File{Name: g.File, Text: g.document.Text})
			of[0].With = append(of[0].With, g.File)
		default:
			wrong = append(wrong, fmt.Errorf("%s: belongs to %s and to %s: rename one of them", g.File, of[0].File, of[1].File))
		}
	}
	documents = slices.DeleteFunc(documents, func(d *planned) bool {
		merged, err := overlay.Merge(overlay.File{Name: d.File, Text: d.document.Text}, beside[d]...)
		if err != nil {
			wrong = append(wrong, err)
		}
		d.document = merged
		return err != nil
	})
	return documents, wrong
}

// gatewayFiles are the files that add plugins to a document which is applied alone: without them, the
// API would lose its plugins.
func gatewayFiles(document string) (files []string) {
	entries, _ := os.ReadDir(filepath.Dir(document))
	stem := strings.TrimSuffix(filepath.Base(document), filepath.Ext(document))
	for _, e := range entries {
		if name := e.Name(); isDocumentName(name) && strings.EqualFold(strings.TrimSuffix(name, filepath.Ext(name)), stem+gatewayEnd) {
			files = append(files, filepath.Join(filepath.Dir(document), name))
		}
	}
	return files
}

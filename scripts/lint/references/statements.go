package main

import (
	"fmt"
	"go/ast"
	"go/token"
)

// hiddenStatements reports the if and switch statements that hide a call or a state change before their condition,
// where a reader easily misses it. Declarations are allowed, and so is an assignment to err or ok.
func hiddenStatements(files *token.FileSet, file *ast.File) (bad []string) {
	ast.Inspect(file, func(n ast.Node) bool {
		var first ast.Stmt
		switch n := n.(type) {
		case *ast.IfStmt:
			first = n.Init
		case *ast.SwitchStmt:
			first = n.Init
		}
		if first != nil && !isIdiomatic(first) {
			at := files.Position(first.Pos())
			bad = append(bad, fmt.Sprintf("%s:%d: move the statement before the condition to a separate line", at.Filename, at.Line))
		}
		return true
	})
	return bad
}

func isIdiomatic(s ast.Stmt) bool {
	assign, ok := s.(*ast.AssignStmt)
	if !ok {
		return false
	}
	last, ok := assign.Lhs[len(assign.Lhs)-1].(*ast.Ident)
	return assign.Tok == token.DEFINE || (ok && (last.Name == "err" || last.Name == "ok"))
}

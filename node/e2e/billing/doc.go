// Package billing tests what requests cost on real clusters: reported costs, LLM prices, products and usage records.
// The tests in node/reference measure the cost of each way in which a request can end, for the tables in the docs.
package billing

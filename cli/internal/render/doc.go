// Package render writes the API's values for people and as JSON: amounts, times, names and tables.
package render

// Package check says whether pools kept their promises while a cluster was broken at
// random. It shares no code with the settlement servers, nor with the driver: it has the
// tasks' own word of when they ran, what `joule … --output json` prints of the books, and
// what was broken when. A Record has all of that, and is read from files, so that a run can
// be judged again.
package check

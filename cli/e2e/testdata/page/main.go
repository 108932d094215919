// A page whose button asks who serves it, until the page is closed.
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"time"
)

const page = `<!doctype html>
<title>page</title>
<button id="ask">Who serves me?</button>
<p id="answer"></p>
<script>
  const answer = document.getElementById('answer')
  let asked = 0
  document.getElementById('ask').onclick = async () => {
    answer.textContent = ''
    asked++
    try {
      const r = await fetch('/who')
      answer.textContent = asked + ' ' + r.status + ' ' + await r.text()
    } catch (err) {
      answer.textContent = asked + ' ' + err
    }
  }
</script>
`

func main() {
	http.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) })
	http.HandleFunc("/who", func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, os.Getenv("NOMAD_ALLOC_ID")) })
	s := &http.Server{Addr: "127.0.0.1:8080", ReadHeaderTimeout: time.Minute}
	fmt.Println("listening on", s.Addr)
	log.Fatal(s.ListenAndServe())
}

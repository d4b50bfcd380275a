// Shows the newest state, unless nobody looks or text is selected. It keeps what is open, and what has the focus.
const refresh = async () => {
  const live = document.getElementById("live"), gone = document.getElementById("gone")
  if (!live) return
  if (!document.hidden && !String(getSelection())) {
    try {
      const reply = await fetch(location.href, {signal: AbortSignal.timeout(4000)})
      const next = document.createElement("template")
      next.innerHTML = await reply.text()
      const main = next.content.getElementById("live"), stops = "a, summary, pre"
      const focused = [...live.querySelectorAll(stops)].indexOf(document.activeElement)
      const target = document.activeElement.getAttribute("href")
      for (const details of main.querySelectorAll("details")) details.open = document.getElementById(details.id)?.open
      live.replaceWith(main)
      if (focused >= 0) {
        const all = [...main.querySelectorAll(stops)]
        const same = target && all.find(stop => stop.getAttribute("href") === target) || all[focused]
        same?.focus({preventScroll: true})
      }
      document.getElementById("scope").replaceWith(next.content.getElementById("scope"))
      document.title = next.content.querySelector("title").textContent
      gone.hidden = true
    } catch {
      document.title = "Unavailable · ratelimit"
      gone.hidden = false
    }
  }
  setTimeout(refresh, 1000)
}
setTimeout(refresh, 1000)

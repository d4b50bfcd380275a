// Keeps the page current. Only what has changed is touched, so that focus, scrolling and selections stay.
const patchText = (node, text) => {
  const old = node.data, most = Math.min(old.length, text.length)
  let head = 0, tail = 0
  while (head < most && old[head] === text[head]) head++
  while (head + tail < most && old.at(-1 - tail) === text.at(-1 - tail)) tail++
  if (old !== text) node.replaceData(head, old.length - head - tail, text.slice(head, text.length - tail))
}
const callbacks = {
  beforeAttributeUpdated: name => name !== "open",
  beforeNodeMorphed: (node, next) => { if (node instanceof Text) patchText(node, next.data) },
}

const show = next => {
  const selection = getSelection(), focused = document.activeElement
  const {anchorNode, anchorOffset, focusNode, focusOffset} = selection
  for (const id of ["live", "scope"]) Idiomorph.morph(document.getElementById(id), next.getElementById(id), {callbacks})
  document.title = next.querySelector("title").textContent
  // A row that moves to another place loses its selection, and in some browsers the focus.
  if (focused.isConnected && focused !== document.activeElement) focused.focus({preventScroll: true})
  const exists = (node, offset) => node?.isConnected && offset <= (node.length ?? node.childNodes.length)
  const hasMoved = selection.anchorNode !== anchorNode || selection.focusNode !== focusNode
  if (hasMoved && exists(anchorNode, anchorOffset) && exists(focusNode, focusOffset)) {
    selection.setBaseAndExtent(anchorNode, anchorOffset, focusNode, focusOffset)
  }
}

const refresh = async () => {
  const gone = document.getElementById("gone")
  try {
    const reply = await fetch(location.href, {signal: AbortSignal.timeout(4000)})
    const next = document.createElement("template")
    next.innerHTML = await reply.text()
    if (!next.content.getElementById("live")) throw new Error("This is the error page of a proxy.")
    show(next.content)
    gone.hidden = true
  } catch {
    document.title = "Unavailable · ratelimit"
    gone.hidden = false
  }
}

// A hidden tab shows the verdict in its title, so it is refreshed too, but less often.
let wake
document.addEventListener("visibilitychange", () => wake())
const keepCurrent = async () => {
  for (;;) {
    await new Promise(resolve => setTimeout(wake = resolve, document.hidden ? 10000 : 1000))
    await refresh()
  }
}
keepCurrent()

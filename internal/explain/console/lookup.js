// Keeps the three forms on one domain.
const domains = document.querySelectorAll("[name=domain]")
for (const chosen of domains) chosen.addEventListener("change", () => domains.forEach(other => other.value = chosen.value))

// Shows the buttons that copy the text before them. Browsers offer navigator.clipboard only for HTTPS and localhost.
for (const button of document.querySelectorAll(".copy")) {
  const text = button.previousElementSibling, label = button.textContent
  button.hidden = false
  button.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(text.textContent)
      button.textContent = "Copied"
    } catch {
      getSelection().selectAllChildren(text)
      button.textContent = document.execCommand("copy") ? "Copied" : "Press Ctrl+C"
    }
    setTimeout(() => button.textContent = label, 3000)
  })
}

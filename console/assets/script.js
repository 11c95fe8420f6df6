// Only search and the live view require this script. It does not refresh a hidden page. All HTML
// comes from the server, which escapes record contents.
"use strict";

const find = (selector, within = document) => within.querySelector(selector);
const all = (selector, within = document) => [...within.querySelectorAll(selector)];

// Refresh the data-live elements periodically. A page that cannot be refreshed shows the cause instead of its old data.
const every = Number(document.body.dataset.every) * 1000;
const staleAfter = 15000, abortAfter = 60000; // of one request, in milliseconds
let timer = 0;
let refreshing = false;
let openPanels = null; // forms that the user has opened; they return with their input after an error

async function refresh() {
  if (refreshing) return;
  clearTimeout(timer);
  if (!every || document.hidden) return;
  refreshing = true;
  const stale = setTimeout(showFailure, staleAfter, "No response has arrived yet.");
  try {
    const answer = await fetch(location.href, { headers: { Accept: "text/html", "Leat-Refresh": "1" }, signal: AbortSignal.timeout(abortAfter) });
    if (answer.redirected) return location.reload(); // the session has expired
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (!find("#gaps", page)) throw new Error(`Status ${answer.status}: ${page.body.textContent.trim().slice(0, 500)}`); // not a page of the console
    document.title = page.title;
    update(find("main", page));
  } catch (err) {
    showFailure(err.message);
  } finally {
    clearTimeout(stale);
    refreshing = false;
  }
  timer = setTimeout(refresh, every);
}

function showFailure(reason) {
  const next = find("#away").content.cloneNode(true);
  find("pre", next).textContent = reason;
  update(next);
}

// update shows the content of next. It replaces the whole page if that has other live elements, as an error page has.
function update(next) {
  const ids = (within) => all("[data-live]", within).map((e) => e.id).join();
  if (ids(next) === ids(find("main"))) {
    for (const old of all("[data-live]")) updateElement(old, find("#" + old.id, next));
    return;
  }
  const focused = document.activeElement;
  openPanels = find(".panels:has([open])") || openPanels;
  find("main").replaceChildren(...next.childNodes);
  if (openPanels && find(".panels")) {
    find(".panels").replaceWith(openPanels);
    openPanels = null;
    focused.focus();
  }
  showFields();
}

function updateElement(old, now) {
  const content = (e) => e.innerHTML.replaceAll(/name="once" value="\w+"/g, ""); // each response has another value
  const chosen = getSelection();
  const selected = !chosen.isCollapsed && old.contains(chosen.anchorNode);
  const aimed = find("button:hover", old); // another row's button must not move under the pointer
  if (selected || aimed || content(now) === content(old)) return;
  const name = (e) => e.ariaLabel || e.getAttribute("href") || e.textContent;
  const focused = old.contains(document.activeElement) ? name(document.activeElement) : null;
  old.replaceChildren(...now.childNodes);
  all("a, button", old).find((e) => name(e) === focused)?.focus();
}

if (every) {
  timer = setTimeout(refresh, every);
  document.addEventListener("visibilitychange", refresh);
}

// Show only the fields that the selected option needs.
function showFields() {
  for (const label of all("form:has(select[data-shows]) [data-for]")) {
    const chosen = all("select[data-shows]", label.closest("form")).map((c) => c.value);
    label.hidden = !label.dataset.for.split(" ").some((one) => chosen.includes(one));
  }
}
document.addEventListener("change", showFields);
showFields();

// A record expands below its row, and its views replace it in place.
async function load(link) {
  const answer = await fetch(link.getAttribute("href") + "&part=1");
  if (answer.redirected) location.reload();
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  const record = find(".record", page) || find("main .empty", page);
  for (const b of all("[data-copy]", record)) b.hidden = !navigator.clipboard;
  return record;
}

document.addEventListener("click", async (event) => {
  if (event.ctrlKey || event.metaKey || event.shiftKey || event.button) return;
  const row = event.target.closest(".records tbody tr:not(.opened)");
  const open = event.target.closest("a[data-open]") || (row && getSelection().isCollapsed && find("a[data-open]", row));
  const view = event.target.closest(".record a[data-view]");
  const copy = event.target.closest("[data-copy]");
  if (copy) {
    await navigator.clipboard.writeText(find("pre", copy.parentNode).textContent);
    copy.textContent = "Copied";
  } else if (view) {
    event.preventDefault();
    view.closest(".record").replaceWith(await load(view));
  } else if (open) {
    event.preventDefault();
    const line = open.closest("tr");
    if (line.nextElementSibling?.classList.contains("opened")) {
      line.nextElementSibling.remove();
      open.setAttribute("aria-expanded", "false");
      return;
    }
    open.setAttribute("aria-expanded", "true");
    const cell = document.createElement("td");
    cell.colSpan = 5;
    const opened = document.createElement("tr");
    opened.className = "opened";
    opened.append(cell);
    line.after(opened);
    cell.append(await load(open));
  }
});
for (const b of all("[data-copy]")) b.hidden = !navigator.clipboard;

// Search results and the live view are streamed as JSON lines.
const progress = find("#progress");

async function follow() {
  const stop = new AbortController();
  const found = find("#found"), bar = find("#bar"), button = find("#stop"), rows = find("#rows");
  const live = progress.dataset.follow !== "";
  const rowsMax = 500;
  const count = (n) => n.toLocaleString("en") + (n === 1 ? " record" : " records");
  let last = { found: 0, scanned: 0 };
  let end = "";
  // A search says where each row belongs. The live view adds rows at the top.
  const shown = [];
  const insert = (html, indexes) => {
    const parsed = document.createElement("template");
    parsed.innerHTML = html;
    [...parsed.content.children].forEach((row, i) => {
      const at = indexes ? indexes[i] : i;
      rows.insertBefore(row, shown[at] || null);
      shown.splice(at, 0, row);
    });
    for (const row of shown.splice(rowsMax)) {
      if (row.nextElementSibling?.classList.contains("opened")) row.nextElementSibling.remove();
      row.remove();
    }
  };
  button.addEventListener("click", () => stop.abort());
  try {
    const answer = await fetch(progress.dataset.stream, { signal: stop.signal });
    if (answer.redirected) location.reload();
    if (!answer.ok) {
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      throw new Error(find("h1", page)?.textContent || answer.statusText);
    }
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ;) {
      const { done, value } = await reader.read();
      if (done) break;
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      if (!lines.length) continue;
      for (const line of lines) {
        last = JSON.parse(line);
        if (last.rows) insert(last.rows, last.indexes);
        if (last.next) {
          find("#more a").href = last.next;
          find("#more").hidden = false;
        }
        end = last.end || "";
      }
      bar.value = last.total ? Math.min(last.scanned / last.total, 1) : 1;
      found.textContent = live
        ? (last.found ? count(last.found) + " received" : "Waiting for new records")
        : count(last.found) + " found, " + last.scanned.toLocaleString("en") + " of " + last.total.toLocaleString("en") + " searched";
      if (last.unread && !end) found.textContent += ". " + last.unread;
    }
  } catch (err) {
    end = stop.signal.aborted ? "Stopped." : "Aborted: " + err.message;
  }
  found.textContent += ". " + (end || "Aborted: the connection was lost.");
  bar.hidden = button.hidden = true;
}
if (progress) follow();

// Signs in and out, and connects the page's controls to the dashboard.

import { Api, ApiError } from "./api.js";
import { App } from "./app.js";
import { byId, gathered } from "./dom.js";
import { Theme } from "./theme.js";

const TOKEN = "federation-board-token";
const THEMES = { auto: "◐ Auto", light: "☀ Light", dark: "☾ Dark" };
const NAMESPACE = /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/;

let app = null;
const theme = new Theme("federation-board-theme");

function showTheme() {
  byId("theme").textContent = THEMES[theme.chosen];
  byId("theme").setAttribute("aria-label", `Colours: ${theme.chosen}`);
}

async function signIn(token, keep) {
  const api = new Api(token, () => signOut("The token is no longer accepted. Sign in again."));
  const review = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  const answer = await new Api(token).request("/apis/authentication.k8s.io/v1/selfsubjectreviews", { method: "POST", body: review });
  if (keep) sessionStorage.setItem(TOKEN, token);
  byId("sign-in").hidden = true;
  byId("app").hidden = false;
  byId("scope").value = byId("filter").value = "";
  app = new App(api, String(answer.status?.userInfo?.username ?? "?"));
  app.start();
}

function signOut(why = "") {
  app?.close();
  app = null;
  sessionStorage.removeItem(TOKEN);
  byId("token").value = "";
  byId("app").hidden = true;
  byId("sign-in").hidden = false;
  byId("sign-in-error").textContent = why;
  byId("token").focus();
}

function listen() {
  byId("sign-in-form").addEventListener("submit", async (event) => {
    event.preventDefault();
    const error = byId("sign-in-error");
    error.textContent = "";
    try {
      await signIn(byId("token").value.trim(), byId("keep").checked);
      byId("token").value = "";
      byId("board").focus();
    } catch (failure) {
      if (!(failure instanceof ApiError)) throw failure;
      error.textContent = failure.code === 401 ? "This token is not accepted." : `Cannot sign in: ${failure.message}`;
    }
  });
  byId("sign-out").addEventListener("click", () => signOut());
  byId("theme").addEventListener("click", () => {
    theme.next();
    showTheme();
  });
  byId("scope").addEventListener("change", (event) => {
    const wanted = event.target.value.trim();
    event.target.setCustomValidity(wanted && !NAMESPACE.test(wanted) ? "Not a valid namespace name" : "");
    if (!event.target.reportValidity() || !app || wanted === app.scope) return;
    app.watch(wanted);
  });
  byId("scope").addEventListener("blur", (event) => {
    event.target.value = app?.scope ?? "";
    event.target.setCustomValidity("");
  });
  for (const name of ["objects", "names"]) byId(`tab-${name}`).addEventListener("click", () => app?.openTab(name));
  document.querySelector(".tabs").addEventListener("keydown", (event) => {
    if (event.key !== "ArrowLeft" && event.key !== "ArrowRight") return;
    const other = app?.tab === "objects" ? "names" : "objects";
    app?.openTab(other);
    byId(`tab-${other}`).focus();
  });
  const filtered = gathered(() => app?.lists[app.tab].filtered(), 80);
  for (const id of ["filter", "kinds", "states"]) byId(id).addEventListener("input", filtered);
  addEventListener("keydown", (event) => {
    if (event.key === "Escape" && app?.selected.type) app.select(app.selected.type, app.selected.key);
    if (event.key === "/" && !/^(INPUT|SELECT)$/.test(document.activeElement?.tagName ?? "")) {
      event.preventDefault();
      byId("filter").focus();
    }
  });
}

async function begin() {
  showTheme();
  listen();
  const token = sessionStorage.getItem(TOKEN);
  if (!token) return signOut();
  try {
    await signIn(token, true);
  } catch (failure) {
    if (!(failure instanceof ApiError)) throw failure;
    signOut(failure.code === 401 ? "The token is no longer accepted. Sign in again." : failure.message);
  }
}

await begin();

// Sign-in through the cluster's OpenID Connect provider: the authorization code flow with PKCE, as a public client.

import { ApiError } from "./api.js";
import { t } from "./i18n.js";

const PENDING = "hanse-ui-oidc";
const SCOPES = ["email", "profile", "groups"]; // requested if the provider supports them
const TIMEOUT = 15_000; // ms
const { oidcIssuer: issuer, oidcClient: client } = document.documentElement.dataset;
const redirect = location.origin + location.pathname;

/** The provider's host name, or "" if the cluster has no provider. */
export const providerHost = issuer ? new URL(issuer).host : "";

const failure = (reason) => new ApiError(0, t("signIn.providerFailed", { reason }));
const base64url = (bytes) => btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)));

async function request(url, options = {}) {
  let response;
  let body;
  try {
    response = await fetch(url, { ...options, credentials: "omit", cache: "no-store", redirect: "error", signal: AbortSignal.timeout(TIMEOUT) });
    body = await response.json();
  } catch {
    // Browsers do not tell a script whether the network, TLS or CORS was the cause.
    throw failure(t("signIn.providerUnreachable", { url, origin: location.origin }));
  }
  if (!response.ok) throw failure(body?.error_description ?? body?.error ?? `HTTP ${response.status}`);
  return body ?? {};
}

async function discover() {
  const metadata = await request(`${issuer.replace(/\/$/, "")}/.well-known/openid-configuration`);
  const isSecure = [metadata.authorization_endpoint, metadata.token_endpoint].every((url) => String(url).startsWith("https://") && URL.canParse(url));
  if (metadata.issuer !== issuer || !isSecure) throw failure(t("signIn.providerInvalid"));
  return metadata;
}

/** Send the browser to the provider. `keep` is returned by `finishSignIn`. Throws ApiError. */
export async function startSignIn(keep) {
  const metadata = await discover();
  const pending = { state: random(), verifier: random(), tokenEndpoint: metadata.token_endpoint, page: location.hash, keep };
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(pending.verifier));
  const parameters = {
    response_type: "code",
    client_id: client,
    redirect_uri: redirect,
    scope: ["openid", ...SCOPES.filter((scope) => metadata.scopes_supported?.includes(scope) ?? scope !== "groups")].join(" "),
    state: pending.state,
    code_challenge: base64url(new Uint8Array(digest)),
    code_challenge_method: "S256",
  };
  const url = new URL(metadata.authorization_endpoint);
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  sessionStorage.setItem(PENDING, JSON.stringify(pending));
  location.assign(url);
}

/** Return `{ token, keep }` if the provider has just redirected the browser here, or else null. Throws ApiError. */
export async function finishSignIn() {
  const response = new URLSearchParams(location.search);
  if (!issuer || !(response.has("code") || response.has("error"))) return null;
  const pending = JSON.parse(sessionStorage.getItem(PENDING));
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, "", redirect + (pending?.page ?? "")); // keep the code out of the history
  // Some providers leave the state out of an error response.
  if (pending && response.has("error")) throw failure(response.get("error_description") ?? response.get("error"));
  if (pending?.state !== response.get("state")) throw failure(t("signIn.notStarted"));
  const grant = { grant_type: "authorization_code", code: response.get("code"), redirect_uri: redirect, client_id: client, code_verifier: pending.verifier };
  const { id_token: token } = await request(pending.tokenEndpoint, { method: "POST", body: new URLSearchParams(grant) });
  if (!token) throw failure(t("signIn.providerInvalid"));
  return { token, keep: pending.keep };
}

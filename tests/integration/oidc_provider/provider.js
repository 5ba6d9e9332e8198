// An OpenID Connect provider with one public client: node provider.js PORT CLIENT REDIRECT_URI CORS_ORIGIN.
// It reads server.crt and server.key from the working directory, and accepts any login.

import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import process from "node:process";
import Provider from "oidc-provider";

const [port, client, redirect, allowedOrigin] = process.argv.slice(2);
const MANY_GROUPS = Array.from({ length: 1000 }, (_, at) => String(at).padStart(36, "0")); // a token of more than 50 kB

const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [{ client_id: client, redirect_uris: [redirect], token_endpoint_auth_method: "none" }],
  claims: { openid: ["sub"], email: ["email", "email_verified"], groups: ["groups"] },
  conformIdTokenClaims: false,
  pkce: { required: () => true },
  clientBasedCORS: (_, origin) => origin === allowedOrigin,
  ttl: { IdToken: (_, token) => (token.available.sub === "brief" ? 15 : 3600) },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: ["operators", ...MANY_GROUPS] }) }),
});

// The provider's own pages load a font from the internet.
provider.use(async (context, next) => {
  await next();
  if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*?\);/g, "");
});

createServer({ cert: readFileSync("server.crt"), key: readFileSync("server.key") }, provider.callback()).listen(port, "127.0.0.1");

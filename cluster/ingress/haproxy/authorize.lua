-- External authentication: queries the server at txn.auth_url and stores the status in txn.auth_status and each
-- response header in txn.auth_header_NAME. It connects to txn.auth_server, the address that the rules have checked.
-- Without a response the status stays 0 and the request is denied.

local not_passed_on = { ["content-length"] = true, ["transfer-encoding"] = true, ["connection"] = true, ["host"] = true }

local function ask(txn)
  txn:set_var("txn.auth_status", 0)
  local headers = {}
  for name, values in pairs(txn.http:req_get_headers()) do
    if not not_passed_on[name] then
      headers[name] = {}
      for _, value in pairs(values) do
        table.insert(headers[name], value)
      end
    end
  end
  local uri = txn:get_var("txn.uri") or "/"
  headers["x-original-url"] = { txn.sf:req_fhdr("x-forwarded-proto") .. "://" .. txn.sf:req_fhdr("host") .. uri }
  headers["x-auth-request-redirect"] = { uri }
  headers["x-original-method"] = { txn.sf:method() }
  -- Some servers decide by these, so a client must not supply them.
  headers["x-original-uri"] = { uri }
  headers["x-forwarded-uri"] = { uri }
  headers["x-forwarded-method"] = { txn.sf:method() }
  local answer = core.httpclient():get({
    url = txn:get_var("txn.auth_url"),
    dst = txn:get_var("txn.auth_server"),
    headers = headers,
    timeout = 10000,
  })
  if not answer or not answer.status then
    return
  end
  txn:set_var("txn.auth_status", answer.status)
  for name, values in pairs(answer.headers or {}) do
    for _, value in pairs(values) do
      txn:set_var("txn.auth_header_" .. name:lower():gsub("[^a-z0-9]", "_"), value, true)
    end
  end
end

core.register_action("external-auth", { "http-req" }, ask, 0)

-- External authentication: queries the server at txn.auth_url and stores the status in txn.auth_status and each
-- response header in txn.auth_NAME. Without a response the status stays 0 and the request is denied.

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
  local original = txn.sf:ssl_fc() == 1 and "https" or "http"
  headers["x-original-url"] = { original .. "://" .. txn.sf:req_hdr("host") .. txn.sf:pathq() }
  headers["x-original-method"] = { txn.sf:method() }
  local answer = core.httpclient():get({ url = txn:get_var("txn.auth_url"), headers = headers, timeout = 10000 })
  if not answer or not answer.status then
    return
  end
  txn:set_var("txn.auth_status", answer.status)
  for name, values in pairs(answer.headers or {}) do
    for _, value in pairs(values) do
      txn:set_var("txn.auth_" .. name:lower():gsub("[^a-z0-9]", "_"), value)
    end
  end
end

core.register_action("external-auth", { "http-req" }, ask, 0)

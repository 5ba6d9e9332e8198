-- Mirrors a request to another Service through HAProxy's own mirror socket. The response is ignored.
-- The body is copied only as far as it fits in HAProxy's buffer.

local not_copied = { ["content-length"] = true, ["transfer-encoding"] = true, ["connection"] = true, ["host"] = true }

local function mirror(txn, backend)
  local method = txn.sf:method():lower()
  local headers = { ["x-hanse-mirror"] = { backend } }
  for name, values in pairs(txn.http:req_get_headers()) do
    if not not_copied[name] and not headers[name] then
      headers[name] = {}
      for _, value in pairs(values) do
        table.insert(headers[name], value)
      end
    end
  end
  local copy = {
    url = "http://" .. txn.sf:req_hdr("host") .. txn.sf:pathq(),
    headers = headers,
    body = txn.sf:req_body(),
    dst = txn:get_var("proc.mirror"),
    timeout = 10000,
  }
  core.register_task(function()
    local client = core.httpclient()
    if client[method] then
      client[method](client, copy)
    end
  end)
end

core.register_action("mirror", { "http-req" }, mirror, 1)

-- Rejects a request without Content-Length with 413 once its body exceeds txn.body_limit bytes.

local BodyLimit = { id = "body limit", flags = filter.FLT_CFG_FL_HTX }
BodyLimit.__index = BodyLimit

function BodyLimit:new()
  return setmetatable({}, BodyLimit)
end

function BodyLimit:http_headers(txn, message)
  if not message:is_resp() then
    self.remaining = txn:get_var("txn.body_limit")
    if self.remaining then
      filter.register_data_filter(self, message.channel)
    end
  end
end

function BodyLimit:http_payload(txn, message)
  self.remaining = self.remaining - message:input()
  if self.remaining < 0 then
    txn:done({ status = 413, headers = { connection = { "close" } } })
  end
end

core.register_filter("body-limit", BodyLimit, function(limit)
  return limit
end)

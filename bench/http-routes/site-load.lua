-- Script of wrk that prints its figures as JSON. wrk itself accepts every status below 400.

-- The URL's host stays the name for TLS and for the Host header.
local resolve = wrk.resolve
function wrk.resolve(_, port)
  resolve(os.getenv("PROXY_ADDRESS"), port)
end

-- With host names as arguments, the requests go to them in turn.
function init(hosts)
  if #hosts == 0 then return end
  local requests, last = {}, 0
  for at, host in ipairs(hosts) do requests[at] = wrk.format(nil, nil, { Host = host }) end
  function request()
    last = last % #requests + 1
    return requests[last]
  end
end

local threads = {}
function setup(thread)
  table.insert(threads, thread)
end

others = 0
function response(status)
  if status ~= 200 then others = others + 1 end
end

function done(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.timeout
  for _, thread in ipairs(threads) do failed = failed + thread:get("others") end
  io.write(string.format('{"requests":%d,"failed":%d,"durationUs":%d,"p99Us":%d}\n',
    summary.requests, failed, summary.duration, latency:percentile(99)))
end

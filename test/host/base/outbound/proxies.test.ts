import { expect, it } from 'vitest'
import { findProxy, goOutboundVariables } from '../../../../src/host/base/outbound/proxies.ts'

const ALL_PROXY = 'http://proxy.example:3128'
const isDirect = (url: string, NO_PROXY: string): boolean =>
  findProxy(new URL(url), { ALL_PROXY, NO_PROXY }) === null

it.each([
  ['http://10.86.3.4:9000', '127.0.0.0/8, 10.86.0.0/16'],
  ['http://10.86.3.4:9000', '10.86.3.4'],
  ['http://[fd00::5]', 'fd00::/8'],
  ['http://[fd00::5]', 'fd00::5'],
  ['https://s3.example.org', 'example.org'],
  ['https://S3.example.org', '*.EXAMPLE.org'],
  ['https://s3.example.org', '.example.org'],
  ['http://s3.example.org:9000', 's3.example.org:9000'],
  ['http://anywhere', '*'],
])('a request to %s bypasses the proxy if NO_PROXY is "%s"', (url, exempt) => {
  expect(isDirect(url, exempt)).toBe(true)
})

it.each([
  ['http://10.87.3.4', '10.86.0.0/16'],
  ['http://s3.lan', '10.86.0.0/16'],
  ['http://[fd00::5]', '10.0.0.0/8'],
  ['https://my-example.org', 'example.org'],
  ['http://s3.example.org', 's3.example.org:9000'],
  ['http://anywhere', ''],
])('a request to %s uses the proxy if NO_PROXY is "%s"', (url, exempt) => {
  expect(isDirect(url, exempt)).toBe(false)
})

it('a proxy URL without a scheme defaults to http://', () => {
  expect(findProxy(new URL('https://a.example'), { https_proxy: 'proxy:3128' })?.url.href).toBe(
    'http://proxy:3128/',
  )
})

it('muster passes an unresolvable proxy URL to Go programs if the configured URL is malformed, so that they cannot bypass the proxy', () => {
  expect(
    goOutboundVariables({ all_proxy: 'me:50%@proxy:1', http_proxy: 'proxy:x', no_proxy: '.a b' }),
  ).toEqual({
    HTTPS_PROXY: 'http://me:50%25@proxy:1/',
    HTTP_PROXY: 'http://malformed-proxy-setting.invalid',
    NO_PROXY: 'a,b',
  })
})

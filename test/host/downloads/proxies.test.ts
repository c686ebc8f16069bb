import { expect, it } from 'vitest'
import { proxyEnvFor } from '../../../src/host/downloads/proxies.ts'

const HTTP_PROXY = 'http://proxy.example:3128'
const isDirect = (url: string, NO_PROXY: string): boolean =>
  proxyEnvFor(new URL(url), { HTTP_PROXY, NO_PROXY }).HTTP_PROXY === undefined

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
])('%s bypasses the proxy with NO_PROXY=%s', (url, exempt) => {
  expect(isDirect(url, exempt)).toBe(true)
})

it.each([
  ['http://10.87.3.4', '10.86.0.0/16'],
  ['http://s3.lan', '10.86.0.0/16'],
  ['http://[fd00::5]', '10.0.0.0/8'],
  ['https://my-example.org', 'example.org'],
  ['http://s3.example.org', 's3.example.org:9000'],
  ['http://anywhere', ''],
])('%s uses the proxy with NO_PROXY=%s', (url, exempt) => {
  expect(isDirect(url, exempt)).toBe(false)
})

it('a proxy URL without a scheme defaults to http://', () => {
  expect(proxyEnvFor(new URL('https://a.example'), { https_proxy: 'proxy:3128' })).toEqual({
    https_proxy: 'http://proxy:3128',
  })
})

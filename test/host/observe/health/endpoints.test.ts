import { expect, it } from 'vitest'
import { listEndpoints } from '../../../../src/core/status/apps/endpoints.ts'
import { indexOf, type Lists, named, service, workload } from './kubernetes.ts'

const SHARED = '192.0.2.10'
const assigned = (ip: string) => ({ loadBalancer: { ingress: [{ ip }] } })
const balancer = (ip: string, ...ports: object[]) =>
  service('till', { type: 'LoadBalancer', ports }, assigned(ip))
const rule = (host?: string, path?: string, name = 'till') => ({
  host,
  http: { paths: [{ path, backend: { service: { name } } }] },
})
const ingresses = (spec: object, status = {}) => [{ metadata: named('till'), spec, status }]

async function endpoints(lists: Lists, shared?: string): Promise<string[] | undefined> {
  const index = await indexOf({ deployments: [workload('till')], services: [service('till')], ...lists })
  return listEndpoints(index, shared).get('shop/till Deployment')
}

it('an app’s reported endpoints include a URL for each Ingress rule that routes a host to the app, with HTTPS if the Ingress has TLS for that host', async () => {
  const rules = [
    rule('a.example', '/pay'),
    rule('b.shop.example'),
    rule('c.example'),
    rule('c.example', '/'),
    rule('d.example', '/', 'other'),
    rule(),
  ]
  const tls = [{ hosts: ['a.example', '*.shop.example'] }]
  expect(await endpoints({ ingresses: ingresses({ rules, tls }) })).toEqual([
    'https://a.example/pay',
    'https://b.shop.example/',
    'http://c.example/',
  ])
})

it.each([
  ['the shared address if it is IPv4', SHARED, SHARED],
  ['a machine’s address if there is no shared address', undefined, '192.0.2.11'],
  ['a machine’s address if the shared address is IPv6', '2001:db8::10', '192.0.2.11'],
])('the reported URLs of an app behind k3s’s ServiceLB use %s', async (_, shared, host) => {
  const labels = {
    'svccontroller.k3s.cattle.io/svcnamespace': 'shop',
    'svccontroller.k3s.cattle.io/svcname': 'till',
  }
  const lists = {
    daemonsets: [{ metadata: named('svclb-till'), spec: { template: { metadata: { labels } } } }],
    services: [balancer('192.0.2.11', { port: 8080 })],
    ingresses: ingresses({ rules: [rule()] }, assigned('192.0.2.11')),
  }
  expect(await endpoints(lists, shared)).toEqual([`http://${host}/`, `http://${host}:8080/`])
})

it('an app behind a third-party load balancer is listed at the balancer’s IP address: as a URL for HTTP(S) ports, otherwise as IP:port', async () => {
  const ports = [{ port: 443 }, { port: 8123, name: 'http' }, { port: 5432 }, { port: 443, protocol: 'UDP' }]
  expect(await endpoints({ services: [balancer('2001:db8::5', ...ports)] }, SHARED)).toEqual([
    'https://[2001:db8::5]/',
    'http://[2001:db8::5]:8123/',
    '[2001:db8::5]:5432/TCP',
    '[2001:db8::5]:443/UDP',
  ])
})

it('a health report lists at most eight URLs for an app, and omits overlong URLs', async () => {
  const paths = ['x'.repeat(600), ...'abcdefghij']
  const rules = paths.map((path) => rule('a.example', `/${path}`))
  expect(await endpoints({ ingresses: ingresses({ rules }) })).toEqual(
    paths.slice(1, 9).map((path) => `http://a.example/${path}`),
  )
})

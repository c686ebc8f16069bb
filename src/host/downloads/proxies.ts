/**
 * Interprets NO_PROXY as curl and Go do, so that one value works for k3s and muster. Node's HTTP agents match neither
 * CIDR ranges nor subdomains (`example.org` for `s3.example.org`), and ignore a proxy without `http://`.
 */
import ipaddr from 'ipaddr.js'

type Variables = Readonly<Record<string, string | undefined>>

export function proxyEnvFor(url: URL, env: Variables): Record<string, string | undefined> {
  const exempt = (env.no_proxy ?? env.NO_PROXY ?? '').split(/[\s,]+/).filter((entry) => entry !== '')
  if (exempt.some((entry) => covers(entry.toLowerCase(), url))) return {}
  return Object.fromEntries(
    Object.entries(env).map(([name, value]) => [
      name,
      /^https?_proxy$/i.test(name) ? withScheme(value) : value,
    ]),
  )
}

const withScheme = (proxy: string | undefined): string | undefined =>
  proxy === undefined || proxy === '' || proxy.includes('://') ? proxy : `http://${proxy}`

function covers(entry: string, url: URL): boolean {
  const host = url.hostname.replace(/^\[|\]$/g, '')
  if (entry === '*') return true
  if (ipaddr.isValidCIDR(entry)) {
    if (!ipaddr.isValid(host)) return false
    const [address, network] = [ipaddr.process(host), ipaddr.parseCIDR(entry)]
    return address.kind() === network[0].kind() && address.match(network)
  }
  const [, name = '', port] = /^\[?(.*?)\]?(?::(\d+))?$/.exec(entry) ?? []
  if (port !== undefined && !ipaddr.isValid(entry) && port !== portOf(url)) return false
  const domain = ipaddr.isValid(entry) ? entry : name.replace(/^\*(?=\.)/, '')
  return domain === host || (domain !== '' && host.endsWith(domain.startsWith('.') ? domain : `.${domain}`))
}

const portOf = ({ port, protocol }: URL): string => port || (protocol === 'https:' ? '443' : '80')

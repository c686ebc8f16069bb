import { mkdirSync, writeFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { type NodeConfig, readConfig } from '../../src/config.ts'
import { readMachineEnvironment } from '../../src/host/base/environment/machine-environment.ts'
import { findProxy } from '../../src/host/base/outbound/proxies.ts'
import { testDirectory } from '../directories.ts'
import { TOKEN } from './config-files.ts'

const LOGIN = 'etc/environment'
const SERVICE = 'etc/default/muster'
const PROXY = 'http://proxy.example:3128'

function machineWith(files: Record<string, string | Buffer>) {
  const root = testDirectory()
  for (const folder of ['default', 'muster']) mkdirSync(`${root}/etc/${folder}`, { recursive: true })
  writeFileSync(`${root}/etc/muster/muster.yaml`, `muster: {token: ${TOKEN}}\n`, { mode: 0o600 })
  for (const [path, content] of Object.entries(files)) writeFileSync(`${root}/${path}`, content)
  return root
}

const configOf = (root: string, env = {}, files: string[] = []) => readConfig({ files, env, flags: {}, root })
const warnedLines = ({ warnings }: NodeConfig) =>
  [...new Set(warnings.flatMap(({ message }) => /^\S+:(\d+): /.exec(message)?.[1] ?? []))].map(Number)
const proxyOf = (config: NodeConfig, url = 'https://files.example') =>
  findProxy(new URL(url), config.origin.proxies.reveal())?.url.origin

it('takes each proxy and CA setting from the environment, then from /etc/default/muster, and last from /etc/environment', () => {
  const root = machineWith({
    [SERVICE]: 'HTTPS_PROXY="b:1"\nHTTP_PROXY=\nNO_PROXY=b\n',
    [LOGIN]: 'PATH=/bin\nhttps_proxy=c:1\nhttp_proxy=c:1\nSSL_CERT_FILE=/c\n',
  })
  expect(readMachineEnvironment({ no_proxy: 'a' }, root)).toMatchObject({
    outbound: { no_proxy: 'a', HTTPS_PROXY: 'b:1', SSL_CERT_FILE: '/c' },
    warnings: [],
  })
})

it('gives a login shell and the service the same proxy, although each inherits another file', () => {
  const root = machineWith({ [SERVICE]: 'HTTPS_PROXY=b:1 # new\n', [LOGIN]: 'https_proxy=c:1\n' })
  for (const inherited of [{ https_proxy: 'c:1' }, { HTTPS_PROXY: 'b:1 # new' }])
    expect(readMachineEnvironment(inherited, root).outbound).toEqual({ HTTPS_PROXY: 'b:1' })
})

it.each([
  [LOGIN, 'an empty value with a trailing space above', `ftp_proxy= \nhttps_proxy=${PROXY}\n`],
  [LOGIN, 'a comment after the value', `https_proxy=${PROXY}  # head office\n`],
  [LOGIN, 'a comment after a quoted value', `https_proxy="${PROXY}" # head office\n`],
  [LOGIN, 'spaces around the equals sign', `\nhttps_proxy = ${PROXY}\n`],
  [LOGIN, 'a bare export', `https_proxy=${PROXY}\nexport https_proxy\n`],
  [LOGIN, 'a backslash at the end of the line above', `A=b\\\nhttps_proxy=${PROXY}\n`],
  [LOGIN, 'Windows line endings', `A=b\r\nhttps_proxy=${PROXY}\r\n`],
  [LOGIN, 'UTF-16', Buffer.from(`\uFEFFhttps_proxy=${PROXY}\r\n`, 'utf16le')],
  [LOGIN, 'a comment in Latin-1', Buffer.from(`# Büro\nhttps_proxy=${PROXY}\n`, 'latin1')],
  [SERVICE, 'a comment after the value', `HTTPS_PROXY=${PROXY} # head office\n`],
  [SERVICE, 'export', `export HTTPS_PROXY=${PROXY}\n`],
  [SERVICE, 'a byte-order mark', `\uFEFFHTTPS_PROXY=${PROXY}\n`],
  [SERVICE, 'an open quote above', `A="b\nHTTPS_PROXY=${PROXY}\n`],
  [SERVICE, 'a commented-out proxy', `; HTTPS_PROXY=old:1\nHTTPS_PROXY='${PROXY}'\n#HTTPS_PROXY=old:1\n`],
  [SERVICE, 'a dollar sign in the password', 'HTTPS_PROXY=http://anna:pa$word@proxy.example:3128\n'],
  [SERVICE, 'a comment that names another proxy', `HTTPS_PROXY=${PROXY} # was https_proxy=old:1\n`],
  [LOGIN, 'tabs', `\texport\thttps_proxy\t=\t"${PROXY}"\t\n`],
  [SERVICE, 'an older line above', `HTTPS_PROXY=old:1\nHTTPS_PROXY=${PROXY}\n`],
])('uses the proxy of /%s with %s', (path, _, content) => {
  const config = configOf(machineWith({ [path]: content }))
  expect(proxyOf(config)).toBe(PROXY)
  expect(warnedLines(config)).toEqual([])
})

it.each([
  [LOGIN, 'a # in the password', 'https_proxy=http://anna:4711#Rose@proxy.example:3128'],
  [SERVICE, 'a # in the password', 'HTTPS_PROXY=http://anna:4711#Rose@proxy.example:3128'],
  [LOGIN, 'typographic quotes', `https_proxy=“${PROXY}”`],
  [LOGIN, 'a backslash at the end', `https_proxy=${PROXY}\\`],
  [SERVICE, 'an open quote', `HTTPS_PROXY="${PROXY}`],
  [LOGIN, 'a reference to another variable', 'https_proxy=$http_proxy'],
  [LOGIN, 'a variable as the password', 'https_proxy=http://anna:$PROXY_PASSWORD@proxy.example:3128'],
  [SERVICE, 'a variable as the user', 'HTTPS_PROXY="http://$USER:Rose@proxy.example:3128"'],
  [SERVICE, 'a command as the password', 'HTTPS_PROXY="http://anna:$(password)@proxy.example:3128"'],
  [LOGIN, 'a colon', `https_proxy: ${PROXY}`],
  [LOGIN, 'the syntax of csh', `setenv https_proxy ${PROXY}`],
  [LOGIN, 'two assignments', `export http_proxy=${PROXY} https_proxy=${PROXY}`],
  [SERVICE, 'a name in mixed case', `Https_Proxy=${PROXY}`],
])('refuses to connect and names the line if the proxy in /%s is written with %s', (path, _, line) => {
  const config = configOf(machineWith({ [path]: `# proxy\n${line}\n` }))
  expect(() => proxyOf(config)).toThrow('not a valid proxy URL')
  expect(warnedLines(config)).toEqual([2])
  expect(JSON.stringify(config.warnings)).not.toContain('Rose')
})

it('refuses to connect if PAM has cut a password at its #, although the rest is a valid URL', () => {
  const root = machineWith({ [LOGIN]: 'https_proxy=http://anna:4711#Rose@proxy.example:3128\n' })
  expect(() => proxyOf(configOf(root, { https_proxy: 'http://anna:4711' }))).toThrow('not a valid proxy URL')
})

it('keeps the exemptions that systemd has read from continued lines, and warns about the line', () => {
  const root = machineWith({ [SERVICE]: `HTTPS_PROXY=${PROXY}\nNO_PROXY=a.lan,\\\nfiles.lan\n` })
  const config = configOf(root, { HTTPS_PROXY: PROXY, NO_PROXY: 'a.lan,files.lan' })
  expect(proxyOf(config, 'https://files.lan')).toBeUndefined()
  expect(warnedLines(config)).toEqual([2])
})

it('keeps the exemptions and warns if no_proxy refers to another variable', () => {
  const config = configOf(
    machineWith({ [LOGIN]: `https_proxy=${PROXY}\nNO_PROXY=files.lan\nno_proxy=$NO_PROXY\n` }),
    {
      no_proxy: '$NO_PROXY',
    },
  )
  expect(proxyOf(config, 'https://files.lan')).toBeUndefined()
  expect(warnedLines(config)).toEqual([3])
})

it('does not take the words of a comment for exemptions', () => {
  const config = configOf(
    machineWith({ [SERVICE]: `HTTPS_PROXY=${PROXY}\nNO_PROXY=a.lan # not files.example\n` }),
  )
  expect(proxyOf(config)).toBe(PROXY)
})

it('warns if a file exists but cannot be read', () => {
  const root = machineWith({})
  mkdirSync(`${root}/${LOGIN}`)
  expect(readMachineEnvironment({}, root).warnings).toMatchObject([
    { message: expect.stringContaining('cannot be read') },
  ])
})

it('rejects an invalid mirror in /etc/default/muster with its line, in a command and in the daemon', () => {
  const root = machineWith({ [SERVICE]: '\nMUSTER_K3S_MIRROR=mirror.lan/k3s\n' })
  for (const inherited of [{}, { MUSTER_K3S_MIRROR: 'mirror.lan/k3s' }])
    expect(() => configOf(root, inherited)).toThrow('etc/default/muster:2: MUSTER_K3S_MIRROR')
})

it('applies the state directory of /etc/default/muster to the machine’s configuration, but not to other files', () => {
  const root = machineWith({ [SERVICE]: 'MUSTER_STATE=/data/muster\n' })
  expect(configOf(root).stateDirectory).toBe('/data/muster')
  expect(configOf(root, {}, [`${root}/etc/muster/muster.yaml`]).stateDirectory).toBe('/var/lib/muster')
})

it('ignores an exported state directory as systemd does, with a warning', () => {
  const config = configOf(machineWith({ [SERVICE]: 'export MUSTER_STATE=/data/muster\n' }))
  expect(config.stateDirectory).toBe('/var/lib/muster')
  expect(warnedLines(config)).toEqual([1])
})

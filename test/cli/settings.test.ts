import { readdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { listenOnLoopback } from '../../lab/machines/free-port.ts'
import { CLUSTER } from '../../sim/engine/defaults.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import { encodeToken, makeToken } from '../../src/core/base/token.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { putFile } from '../directories.ts'
import { useDaemon } from './daemon.ts'
import { type CliRunOptions, type CommandResult, documentOf, run, Screen } from './run.ts'

const lab = useDaemon()
const SUM = 'ab'.repeat(32)
const OTHER = 'cd'.repeat(32)

const k3s = {
  ...defaultKubernetesSettings(),
  version: 'v1.35.1+k3s1',
  artefacts: [{ arch: 'amd64' as const, url: null, sha256: SUM }],
  server: {
    args: ['--disable=traefik'],
    env: { DB_PASSWORD: 'sesame', UMASK: '0022' },
    replaceArgs: false,
    replaceEnv: false,
  },
}
const BINARY_ONLY = { ...defaultKubernetesSettings(), version: k3s.version, artefacts: k3s.artefacts }
const settings: ClusterSettings = { ...CLUSTER, maxNodes: 1_000, distribution: 'k3s', k3s }

async function config(
  words: readonly string[],
  runOptions?: CliRunOptions,
  planned = settings,
): Promise<CommandResult> {
  lab().daemon.planSettings = { index: 4, settings: planned }
  await lab().start()
  const [action = '', ...rest] = words
  try {
    return await run(['config', action, '--socket', lab().socket, ...rest], runOptions)
  } finally {
    await lab().stop()
  }
}

const ordered = (): object | undefined => lab().daemon.orders.at(-1)?.command

describe('`muster config set` or `unset`', () => {
  it('asks the daemon to change only the settings that are named on the command line', async () => {
    const { code, stdout } = await config(['set', '--yes', 'servers', '3', 'muster.replace_after=never'])
    expect([code, stdout]).toEqual([0, 'done\n'])
    expect(ordered()).toEqual({
      verb: 'config',
      settings: { servers: 3, replaceAfterMs: 0 },
      acceptDowntime: false,
    })
    expect(lab().daemon.orders[0]?.by.why).toBe('changed: servers, replace_after')
  })

  it('preserves all other k3s settings when it changes one k3s setting', async () => {
    await config(['set', '--yes', 'distribution.registry', 'true'])
    expect(ordered()).toMatchObject({ settings: { k3s: { ...k3s, registry: true } } })
  })

  it('says that the API certificates will include a new shared address only after k3s restarts', async () => {
    const { stderr } = await config(['set', '--yes', 'address', '192.0.2.10'])
    expect(stderr).toContain('certificates will include 192.0.2.10 once k3s has restarted')
    expect(ordered()).toMatchObject({ settings: { address: '192.0.2.10' } })
  })

  it('removes all kube-vip settings if the user unsets `distribution.kubevip`', async () => {
    const kubevip = {
      eip: '192.0.2.10',
      interface: 'eth0',
      mode: 'manifest',
      version: 'v1.2.3',
      image: 'ghcr.io/kube-vip/kube-vip',
    } as const
    const planned = { ...settings, k3s: { ...k3s, kubevip } }
    await config(['unset', '--yes', 'distribution.kubevip'], undefined, planned)
    expect(ordered()).toMatchObject({ settings: { k3s: { ...k3s, kubevip: null } } })
  })

  it('uploads a Kubernetes manifest given as inline text, and records the manifest’s checksum in the cluster settings', async () => {
    const text = 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n'
    await config([
      'set',
      '--yes',
      'distribution.manifests',
      JSON.stringify([{ name: 'shop', content: text }]),
    ])
    expect(lab().daemon.receivedManifests).toEqual([{ name: 'shop', text }])
    const manifests = [{ name: 'shop', url: null, sha256: expect.any(String) }]
    expect(ordered()).toMatchObject({ settings: { k3s: { ...k3s, manifests } } })
  })

  it('announces a restart of the agents too for a server argument that they fetch', async () => {
    const words = ['add', 'distribution.args', '--cluster-domain=shop.local']
    const { stderr } = await config(words, { isInteractive: true, stdin: 'n\n' })
    expect(stderr).toContain('k3s restarts on one machine after another.')
  })

  it('lists each change on its own line in the confirmation prompt', async () => {
    const words = ['set', 'distribution.args', '[--disable=servicelb]', 'distribution.env.UMASK', '0077']
    const { stderr } = await config(words, { isInteractive: true, stdin: 'n\n' })
    expect(stderr).toContain(
      [
        'For all machines:',
        '  distribution.args: without --disable=traefik',
        '  distribution.args: with --disable=servicelb',
        '  distribution.env.UMASK: 0022 → 0077',
        'k3s restarts on the servers, one after another.',
        'Cluster shop-12: Continue? [y/N]',
      ].join('\n'),
    )
    expect(ordered()).toBeUndefined()
  })

  it('exits with 1 and prints the leader’s reason if the leader refuses the change in a dry run', async () => {
    lab().daemon.answer = {
      ok: false,
      message: 'too few servers',
      hint: 'add --accept-downtime',
      later: false,
    }
    const words = ['set', '--dry-run', 'admission', 'approve']
    expect(await config(words)).toMatchObject({ code: 1, stderr: expect.stringContaining('too few servers') })
    expect(await config([...words, '--json'])).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('too few servers'),
    })
    expect(lab().daemon.orders.map(({ command }) => 'dryRun' in command)).toEqual([true, true])
  })

  it('prints "a different secret" instead of the new value in a dry run that changes a password', async () => {
    const { stdout } = await config(['set', '--dry-run', 'distribution.env.DB_PASSWORD', 'open'])
    expect(stdout).toBe('  distribution.env.DB_PASSWORD: a different secret\n')
  })

  it.each([
    ['a misspelt key', ['servrs', '3'], 'muster.servrs: unknown key', 'did you mean muster.servers?'],
    ['an even server count', ['servers', '4'], 'muster.servers: must be auto, 1, 3, 5 or 7, not 4', 'hint'],
    ['a key but given no value', ['servers'], 'servers has no value', 'muster config unset servers'],
    [
      'a subkey of a scalar setting',
      ['servers.many', '3'],
      'muster.servers.many: unknown key',
      'muster.servers is a single value',
    ],
    [
      'the per-machine key vpn.port',
      ['vpn.port', '51999'],
      'muster.vpn.port: is set on each machine',
      '/etc/muster/muster.yaml',
    ],
    [
      'vpn.cidr after bootstrap',
      ['vpn.cidr', '10.9.0.0/16'],
      'muster.vpn.cidr: cannot change after the cluster has formed',
      'create a new cluster',
    ],
    [
      'the whole `distribution` block',
      ['distribution', '{}'],
      'muster.distribution: is a group of settings',
      'name one',
    ],
    [
      'the per-machine key distribution.bin',
      ['distribution.bin', './k3s'],
      'is set on each machine',
      'muster k3s upgrade FILE',
    ],
    ['a list setting to a string', ['distribution.args', '--disable=traefik'], 'write it in [ ]', 'hint'],
    [
      'a value that is malformed YAML',
      ['distribution.args', '[--disable'],
      'the value is not valid YAML',
      'write a list as [a, b]',
    ],
    ['the reserved k3s argument --token', ['distribution.args', '[--token=x]'], 'distribution.args', 'hint'],
  ])('exits with 2 and changes nothing if asked to set %s', async (_, words, message, hint) => {
    const { code, stderr } = await config(['set', '--yes', '--', ...words])
    expect([code, stderr]).toEqual([2, expect.stringContaining(message)])
    expect(stderr).toContain(hint)
    expect(ordered()).toBeUndefined()
  })

  it('treats an argument such as --verbose as a value only if the argument directly follows a setting’s key', async () => {
    await config(['set', 'distribution.env.FLAGS', '--verbose', '--yes'])
    expect(ordered()).toMatchObject({ settings: { k3s: { server: { env: { FLAGS: '--verbose' } } } } })
    const { code, stderr } = await config(['set', 'servers', '3', '--dryrun', '--yes'])
    expect([code, stderr]).toEqual([2, expect.stringContaining("unknown option '--dryrun'")])
  })

  it('sends the settings that the user has reviewed as the basis, even if they change while the prompt is open', async () => {
    class Slow extends Screen {
      override write(text: string): boolean {
        lab().daemon.planSettings = { index: 5, settings: { ...settings, maxNodes: 9 } }
        return super.write(text)
      }
    }
    await config(['set', 'servers', '3'], { isInteractive: true, stdin: 'y\n', stderr: new Slow() })
    expect(lab().daemon.orders.at(-1)?.by).toMatchObject({
      basis: { settings: { maxNodes: settings.maxNodes } },
    })
  })
})

describe('editing cluster settings', () => {
  it('`muster config add` and `muster config remove` treat --disable=NAME as an item of `distribution.args`, not as a CLI option', async () => {
    await config(['add', 'distribution.args', '--disable=servicelb', '--yes'])
    expect(ordered()).toMatchObject({
      settings: { k3s: { server: { args: ['--disable=traefik', '--disable=servicelb'] } } },
    })
    await config(['remove', '--yes', 'distribution.args', '--disable=traefik'])
    expect(ordered()).toMatchObject({ settings: { k3s: { server: { args: [] } } } })
  })

  it('`muster config remove` exits with 2 and prints a list’s current items if the given item is not in the list', async () => {
    const { code, stderr } = await config(['remove', '--yes', 'distribution.args', '--disable=traefic'])
    expect([code, stderr]).toEqual([2, expect.stringContaining('it contains --disable=traefik')])
  })

  it('`muster config unset` refuses to clear `distribution.version` and `distribution.download` without --allow-downgrade', async () => {
    const words = ['unset', '--yes', 'distribution.version', 'distribution.download']
    const { code, stderr } = await config(words)
    expect([code, stderr, ordered()]).toEqual([1, expect.stringContaining('--allow-downgrade'), undefined])
    await config([...words, '--allow-downgrade'])
    expect(ordered()).toMatchObject({ settings: { k3s: { version: null, artefacts: [] } } })
  })

  it('`muster config unset` resets the setting to its default value', async () => {
    await config(['unset', '--yes', 'admission'], {}, { ...settings, admission: 'approve' })
    expect(ordered()).toMatchObject({ settings: { admission: 'open' } })
  })
})

describe('muster config edit', () => {
  function editor(from: string, to: string): CliRunOptions {
    const path = join(lab().directory, 'editor')
    putFile(path, `#!/bin/sh\nsed -i 's/${from}/${to}/' "$1"\n`, 0o755)
    return { env: { VISUAL: path, EDITOR: 'false' } }
  }

  it('applies the edited cluster settings after the editor exits', async () => {
    await config(['edit', '--yes'], editor('admission: open', 'admission: approve'))
    expect(ordered()).toMatchObject({ settings: { admission: 'approve' } })
  })

  it('changes nothing if the file was not edited', async () => {
    expect((await config(['edit', '--yes'], editor('x', 'x'))).stdout).toContain('nothing to change')
  })

  it('exits with 2, prints the line number, and keeps the edited file if the user saves an invalid value', async () => {
    const { code, stderr } = await config(['edit', '--yes'], editor('admission: open', 'admission: aprove'))
    expect([code, stderr]).toEqual([
      2,
      expect.stringMatching(/cluster\.yaml:\d+: muster\.admission: must be/),
    ])
    const [, file = ''] = /(\/\S+)\/cluster\.yaml/.exec(stderr) ?? []
    expect(readdirSync(file)).toEqual(['cluster.yaml'])
  })
})

describe('muster config set distribution.version', () => {
  const at = (url: string): ClusterSettings => ({
    ...settings,
    k3s: { ...k3s, artefacts: [{ arch: 'amd64', url, sha256: SUM }] },
  })

  it('updates the download URL and checksum of the k3s binary to match the requested version', async () => {
    const server = createServer((request, response) => {
      const isThere = request.url === '/v1.36.3%2Bk3s1/sha256sum-amd64.txt'
      response.writeHead(isThere ? 200 : 404).end(isThere ? `${SUM}  k3s-images.txt\n${OTHER}  k3s\n` : '')
    })
    const port = await listenOnLoopback(server)
    const origin = `http://127.0.0.1:${port}`
    const planned = at(`${origin}/v1.35.1%2Bk3s1/k3s`)
    try {
      await config(['set', '--yes', 'distribution.version', 'v1.36.3+k3s1'], {}, planned)
      const url = `${origin}/v1.36.3%2Bk3s1/k3s`
      expect(ordered()).toMatchObject({
        settings: { k3s: { version: 'v1.36.3+k3s1', artefacts: [{ arch: 'amd64', url, sha256: OTHER }] } },
      })
      const { code, stderr } = await config(
        ['set', '--yes', 'distribution.version', 'v1.36.4+k3s1'],
        {},
        planned,
      )
      expect([code, stderr]).toEqual([1, expect.stringContaining('HTTP status 404')])
      expect(stderr).toContain('muster k3s upgrade ./k3s')
    } finally {
      server.close()
    }
  })

  it('sets the new k3s version, and removes the previously uploaded k3s binary from the cluster settings', async () => {
    const { code, stderr } = await config(['set', '--yes', 'distribution.version', 'v1.36.3+k3s1'])
    expect(code, stderr).toBe(0)
    expect(ordered()).toMatchObject({ settings: { k3s: { version: 'v1.36.3+k3s1', artefacts: [] } } })
  })
})

describe('muster config apply', () => {
  const file = (more: string): string => {
    const path = join(lab().directory, 'muster.yaml')
    const token = encodeToken(makeToken(new Uint8Array(32).fill(7), 3, 'shop-12', null))
    writeFileSync(path, `muster:\n  token: ${token}\n  distribution: {bin: /usr/local/bin/k3s${more}}\n`, {
      mode: 0o600,
    })
    return path
  }

  it('keeps and lists the settings that the configuration file omits', async () => {
    const planned = { ...settings, address: '192.0.2.10' }
    const { stderr } = await config(['apply', '--yes', file(', registry: true')], {}, planned)
    expect(stderr).toContain(
      'Kept, because no file sets them: address, distribution.version, distribution.download, distribution.args, distribution.env.DB_PASSWORD, distribution.env.UMASK\n',
    )
    expect(ordered()).toEqual({
      verb: 'config',
      settings: { k3s: { ...k3s, registry: true } },
      acceptDowntime: false,
    })
  })

  it('exits with 2 before showing any prompt if the reason in --why is blank', async () => {
    const { code, stderr } = await config(['apply', file(', registry: true'), '--why', ' '], {
      isInteractive: true,
      stdin: 'y\n',
    })
    expect([code, stderr]).toEqual([2, expect.stringContaining('--why is blank')])
    expect(stderr).not.toContain('Continue?')
    expect(ordered()).toBeUndefined()
  })

  it('keeps the k3s environment variables that the configuration file omits, while it replaces the arguments', async () => {
    const words = ['apply', file(', args: [--disable=servicelb]')]
    await config(words, { isInteractive: true, stdin: 'y\n' })
    const server = { ...k3s.server, args: ['--disable=servicelb'] }
    expect(ordered()).toMatchObject({ settings: { k3s: { ...k3s, server } } })
  })

  it('resets the settings that the configuration file omits, except the k3s version, if --prune is given', async () => {
    const { code, stderr } = await config(['apply', '--yes', '--prune', '--allow-downgrade', file('')])
    expect([code, stderr]).toEqual([
      0,
      expect.stringContaining('distribution.args: without --disable=traefik'),
    ])
    expect(stderr).toContain('no file sets them: distribution.version')
    expect(ordered()).toMatchObject({ settings: { k3s: BINARY_ONLY } })
  })

  it('keeps the download source of the k3s binary if the configuration file names the k3s version that the cluster already runs', async () => {
    await config(['apply', '--yes', '--prune', file(', version: v1.35.1+k3s1')])
    expect(ordered()).toMatchObject({ settings: { k3s: BINARY_ONLY } })
  })

  it('refuses a configuration file that names an older k3s version, and suggests --allow-downgrade', async () => {
    const { code, stderr } = await config(['apply', '--yes', file(', version: v1.35.0+k3s1')])
    expect([code, stderr, ordered()]).toEqual([1, expect.stringContaining('--allow-downgrade'), undefined])
  })

  it('keeps the cluster’s Kubernetes manifests if the configuration file lists none', async () => {
    const manifests = [{ name: 'shop-1-4', url: null, sha256: SUM }]
    await config(['apply', '--yes', '--prune', file('')], {}, { ...settings, k3s: { ...k3s, manifests } })
    expect(ordered()).toMatchObject({ settings: { k3s: { manifests } } })
    const k0s = {
      ...settings,
      distribution: 'k0s',
      k3s: { ...defaultKubernetesSettings(), manifests },
    } as const
    const renamed = file(`, kind: k0s, manifests: [{name: shop-1-5, checksum: ${OTHER}}]`)
    const { stderr } = await config(['apply', '--prune', renamed], { isInteractive: true, stdin: 'n\n' }, k0s)
    expect(stderr).toContain('The manifest shop-1-4 is removed, and k0s deletes its objects')
    expect(stderr).toContain('set `name: shop-1-4` in its entry')
    expect(stderr).not.toContain('restarts')
  })

  it('keeps and lists the apps that were added since the configuration file was written', async () => {
    const app = (name: string, sha256: string) => ({ name, url: null, sha256 })
    const { stderr } = await config(
      ['apply', '--yes', file(`, manifests: [{name: shop, checksum: ${OTHER}}]`)],
      {},
      { ...settings, k3s: { ...k3s, manifests: [app('shop', SUM), app('till', SUM)] } },
    )
    expect(stderr).toContain('Apps that stay, although distribution.manifests omits them: till\n')
    expect(ordered()).toMatchObject({
      settings: { k3s: { manifests: [app('shop', OTHER), app('till', SUM)] } },
    })
  })

  it('warns of a k3s restart if k3s settings would be reset because the configuration file omits them', async () => {
    const images = `, images: [{name: shop.tar, checksum: ${OTHER}}]`
    const kept = await config(['apply', file(images)], { isInteractive: true, stdin: 'n\n' })
    expect(kept.stderr).toContain('distribution.images')
    expect(kept.stderr).not.toContain('restarts')
    const { stderr } = await config(['apply', '--prune', file(images)], { isInteractive: true, stdin: 'n\n' })
    expect(stderr).toContain('k3s restarts on the servers')
  })

  it('keeps the cluster’s custom mesh CIDR if the configuration file omits `vpn.cidr`', async () => {
    await config(
      ['apply', '--yes', '--prune', file('')],
      {},
      { ...settings, vpnCidr: '10.99.0.0/24', maxNodes: 250 },
    )
    expect(ordered()).toMatchObject({ settings: { k3s: BINARY_ONLY } })
    expect(ordered()).not.toHaveProperty('settings.vpnCidr')
  })

  it('lists a changed setting in --json output under its configuration key', async () => {
    const preview = documentOf(await config(['apply', '--dry-run', '--json', file(', registry: true')]))
    expect(preview).toMatchObject({
      settings: expect.arrayContaining([{ key: 'distribution.registry', from: false, to: true }]),
    })
    expect(preview).not.toHaveProperty('changes')
  })
})

describe('the cluster setting failover_after', () => {
  const planned = (ms: number | null) => ({ ...settings, k3s, ...(ms !== null && { failoverAfterMs: ms }) })
  beforeEach(() => {
    const { current } = lab().daemon
    lab().daemon.current = { ...current, cluster: { ...current.cluster, level: MAX_FORMAT_LEVEL } }
  })
  const fileWith = (more: string): string => {
    const path = join(lab().directory, 'failover.yaml')
    const token = encodeToken(makeToken(new Uint8Array(32).fill(7), 3, 'shop-12', null))
    return putFile(path, `muster:\n  token: ${token}\n${more}`, 0o600)
  }

  it('is changed by `config set` without a warning about a restart or rollout', async () => {
    const words = ['set', 'failover_after', '30s']
    const { stderr } = await config(words, { isInteractive: true, stdin: 'y\n' })
    expect(stderr).toContain('failover_after: not set → 30s')
    expect(stderr).not.toMatch(/restart|rollout|MUSTER_/)
    expect(ordered()).toMatchObject({ settings: { failoverAfterMs: 30_000 } })
  })

  it.each([
    ['unset', null],
    ['at 0 s', 0],
    ['at 6 s', 6_000],
  ])(
    'stays %s if `config set` or `config apply` changes only the k3s environment variables',
    async (_, ms) => {
      await config(['set', '--yes', 'distribution.env', '{A: b}'], undefined, planned(ms))
      expect(ordered()).not.toHaveProperty('settings.failoverAfterMs')
      await config(['apply', '--yes', fileWith('  distribution: {env: {C: d}}\n')], undefined, planned(ms))
      expect(ordered()).toMatchObject({ settings: { k3s: { server: { env: { C: 'd' } } } } })
      expect(ordered()).not.toHaveProperty('settings.failoverAfterMs')
    },
  )

  it('can be set to "never" with `config apply` without changing any k3s setting', async () => {
    await config(['apply', '--yes', fileWith('  failover_after: never\n')], undefined, planned(6_000))
    expect(ordered()).toHaveProperty('settings', { failoverAfterMs: 0 })
  })

  it.each([
    ['to 10m, which exceeds the limit of 5m', '10m', settings, 'from 0s to 5m'],
    [
      'in a cluster that runs only etcd',
      '6s',
      { ...settings, distribution: 'etcd', k3s: null },
      'cannot be used when distribution.kind is etcd',
    ],
  ] as const)('cannot be set %s, and `config set` says why', async (_, value, cluster, why) => {
    const { code, stderr } = await config(['set', '--yes', 'failover_after', value], undefined, cluster)
    expect([code === 0, stderr]).toEqual([false, expect.stringContaining(why)])
  })
})

import { afterAll, describe, expect, it } from 'vitest'
import { applyEdits } from '../../src/config/cluster/cluster-edits.ts'
import { type NodeConfig, printableConfig, printablePlan } from '../../src/config.ts'
import { firstReservedFlag } from '../../src/core/kubernetes/reserved-flags.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { errorAt, errorsOf, makeFiles, read, short, TOKEN } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const HASH = 'a'.repeat(64)
const OTHER = 'b'.repeat(64)
const PASSWORD = 'opensesame-opensesame'
const URL_K3S = 'https://get.example/v1.33.10%2Bk3s1/k3s'

const write = (...lines: readonly string[]): string =>
  files.write(
    'muster.yaml',
    ['muster:', `  token: ${TOKEN}`, '  distribution:', ...lines.map((line) => `    ${line}`), ''].join('\n'),
  )
const withKeys = (...lines: readonly string[]): NodeConfig => read([write(...lines)])
const k3sOf = (...lines: readonly string[]) => withKeys(...lines).settings.cluster.k3s
const errorsIn = (...lines: readonly string[]): readonly string[] => errorsOf([write(...lines)]).map(short)

describe('the k3s configuration', () => {
  it('defaults to the preinstalled binary and k3s’ own defaults', () => {
    expect(k3sOf()).toEqual(defaultKubernetesSettings())
  })

  it('is parsed with every value preserved from a `distribution` block that sets many k3s keys at once', () => {
    const { settings, k3s } = withKeys(
      'version: v1.33.10+k3s1',
      'bin: /opt/k3s',
      'bin_dir: /opt/bin',
      'data_dir: /data/k3s',
      `download: {amd64: {url: "${URL_K3S}", checksum: ${HASH}}, arm: {checksum: ${OTHER}}}`,
      `images: [{url: "https://get.example/i.tar.zst", checksum: ${HASH}}, {name: own.tar, checksum: ${OTHER}}]`,
      'args: ["--disable=traefik"]',
      'env: {HTTP_PROXY: "http://proxy", DEPTH: 3}',
      'replace_env: true',
      'agent: {args: [--x], replace_args: true}',
      'flannel: none',
      'registry: true',
      `external_db: mysql://root:${PASSWORD}@tcp(db:3306)/k3s`,
      'kubevip: {eip: 192.0.2.9, mode: static-pod}',
      'rules: [{names: ["gpu-*"], labels: {gpu: true}}, {role: agent, taints: ["slow:NoSchedule"]}]',
      'hooks: {before: ["modprobe x"], after: ["touch /done"]}',
    )
    expect(settings.cluster.k3s).toEqual({
      version: 'v1.33.10+k3s1',
      artefacts: [
        { arch: 'amd64', url: URL_K3S, sha256: HASH },
        { arch: 'arm', url: null, sha256: OTHER },
      ],
      images: [
        { name: 'i.tar.zst', url: 'https://get.example/i.tar.zst', sha256: HASH },
        { name: 'own.tar', url: null, sha256: OTHER },
      ],
      server: {
        args: ['--disable=traefik'],
        env: { HTTP_PROXY: 'http://proxy', DEPTH: '3' },
        replaceArgs: false,
        replaceEnv: true,
      },
      agent: { args: ['--x'], env: {}, replaceArgs: true, replaceEnv: false },
      flannel: 'none',
      registry: true,
      external: true,
      kubevip: {
        eip: '192.0.2.9',
        interface: null,
        mode: 'static-pod',
        version: 'v1.2.3',
        image: 'ghcr.io/kube-vip/kube-vip',
      },
      rules: [
        { match: { names: ['gpu-*'], role: null }, labels: { gpu: 'true' }, taints: [] },
        { match: { names: null, role: 'agent' }, labels: {}, taints: ['slow:NoSchedule'] },
      ],
    })
    expect(k3s).toMatchObject({
      bin: '/opt/k3s',
      binDirectory: '/opt/bin',
      dataDirectory: '/data/k3s',
      hooks: { before: ['modprobe x'], after: ['touch /done'] },
    })
  })

  it('is unchanged after it is printed and parsed again, except that printing hides the database credentials', () => {
    const original = withKeys(
      'version: v1.33.10+k3s1',
      `download: {amd64: {url: "${URL_K3S}", checksum: ${HASH}}}`,
      `images: [{url: "https://get.example/i.tar.zst", checksum: ${HASH}}]`,
      'args: ["--disable=traefik", "--cluster-cidr=10.52.0.0/16"]',
      'agent: {env: {A: b}}',
      'external_db: postgres://k3s@db',
      'kubevip: {eip: 192.0.2.9}',
      'rules: [{names: ["gpu-*"], labels: {gpu: "true"}}]',
      'hooks: {before: ["modprobe x"]}',
    )
    const printed = printableConfig(original)
    expect(printed).not.toContain('k3s@db')
    const written = printed.replace('"[secret]"', TOKEN).replace('"[secret]"', 'postgres://k3s@db')
    const again = read([files.write('again.yaml', written)])
    expect(again.settings).toEqual(original.settings)
    expect(again.k3s.externalDb?.current?.reveal()).toBe('postgres://k3s@db')
    expect({ ...again.k3s, externalDb: null }).toEqual({ ...original.k3s, externalDb: null })
  })

  it.each([
    [
      '`version` is 1.33 instead of a full release name',
      'version: 1.33',
      '4 muster.distribution.version: must be a release such as v1.33.10+k3s1, not 1.33',
    ],
    [
      '`version` is "latest" instead of a specific release',
      'version: latest',
      '4 muster.distribution.version: must be a release such as v1.33.10+k3s1 or v1.36.1+k0s.0, not "latest"',
    ],
    ['`bin` is not an absolute path', 'bin: k3s', '4 muster.distribution.bin: must be an absolute path'],
    [
      '`flannel` is not vxlan, host-gw or none',
      'flannel: wireguard',
      '4 muster.distribution.flannel: must be vxlan, host-gw or none, not "wireguard"',
    ],
    [
      '`env` is a list instead of a map',
      'env: [a]',
      '4 muster.distribution.env: must be a map of settings, not a list',
    ],
    [
      'a variable name in `env` contains a space',
      'env: {"A B": c}',
      '4 muster.distribution.env.A B: is not a valid name for an environment variable',
    ],
    [
      'the `agent` block has an unknown key',
      'agent: {arg: []}',
      '4 muster.distribution.agent.arg: unknown key',
    ],
    [
      '`download` names an unsupported CPU architecture',
      'download: {riscv: {}}',
      '4 muster.distribution.download.riscv: unknown key',
    ],
    [
      'the name of a node label in `rules` contains a space',
      'rules: [{names: [a], labels: {"a b": c}}]',
      '4 muster.distribution.rules.0.labels.a b: is not a valid label name',
    ],
    [
      'the value of a node label in `rules` contains a space',
      'rules: [{names: [a], labels: {a: "b c"}}]',
      '4 muster.distribution.rules.0.labels.a: this is not a valid label value: "b c"',
    ],
    [
      'a taint in `rules` does not specify an effect such as NoSchedule',
      'rules: [{names: [a], taints: ["gpu"]}]',
      '4 muster.distribution.rules.0.taints.0: must be key:Effect or key=value:Effect with NoSchedule, PreferNoSchedule or NoExecute, not "gpu"',
    ],
    [
      'an entry in `rules` sets neither labels nor taints',
      'rules: [{names: [a]}]',
      '4 muster.distribution.rules.0: this node rule has neither labels nor taints, so it has no effect',
    ],
    [
      'an entry in `rules` has an unknown key',
      'rules: [{name: a}]',
      '4 muster.distribution.rules.0.name: unknown key: the entries of this list can have names, role, labels, taints',
    ],
    [
      'kubevip.eip is not an IP address',
      'kubevip: {eip: vip}',
      '4 muster.distribution.kubevip.eip: is not an IP address: "vip"',
    ],
    [
      'kubevip.eip is inside the mesh CIDR',
      'kubevip: {eip: 10.86.0.9}',
      '4 muster.distribution.kubevip.eip: this address is in 10.86.0.0/16, the range of the mesh',
    ],
    [
      'kubevip.interface is set without kubevip.eip',
      'kubevip: {interface: eth0}',
      '4 muster.distribution.kubevip.interface: this kube-vip setting has no effect without distribution.kubevip.eip',
    ],
  ])('is rejected if %s', (_label, line, error) => {
    expect(errorsIn(line)).toEqual([error])
  })
})

describe('validation of the configured k3s arguments', () => {
  it.each([
    ['--cluster-init', 'muster decides which server initialises the cluster, and who joins it'],
    ['--server=https://other:6443', 'muster decides which server initialises the cluster, and who joins it'],
    ['--token=abc', 'muster makes the tokens of k3s, and keeps them secret'],
    ['-t', 'muster makes the tokens of k3s, and keeps them secret'],
    ['--cluster-reset', 'only an operator may reset a datastore'],
    ['--data-dir=/x', 'use muster.distribution.data_dir instead'],
    [
      '--datastore-endpoint=postgres://x',
      'use muster.distribution.external_db instead, which is kept secret',
    ],
    ['--flannel-backend=none', 'use muster.distribution.flannel instead'],
    ['--node-ip=10.0.0.1', 'muster sets it from the cluster’s plan'],
    ['--with-node-id', 'muster sets it from the cluster’s plan'],
    ['--https-listen-port=7443', 'muster needs the default port'],
    ['--supervisor-port=9345', 'muster needs the default port'],
  ])('rejects `%s`, and explains why muster reserves that flag', (argument, why) => {
    const flag = argument === '-t' ? 'token' : /^--([a-z-]+)/.exec(argument)?.[1]
    expect(errorsIn('args:', '  - --disable=traefik', `  - ${argument}`)).toEqual([
      `6 muster.distribution.args.1: --${flag} cannot be set here: ${why}`,
    ])
    expect(errorsIn(`agent: {args: ["${argument}"]}`)).toHaveLength(1)
  })

  it('rejects node-ip and hostname-override in --kubelet-arg, because muster sets those options', () => {
    const why = 'cannot be set here: muster sets it from the cluster’s plan'
    expect(errorsIn('args: ["--kubelet-arg=node-ip=10.0.0.1"]')).toEqual([
      `4 muster.distribution.args.0: --node-ip ${why}`,
    ])
    expect(errorsIn('args: ["--kubelet-arg", "hostname-override=x"]')).toEqual([
      `4 muster.distribution.args.0: --hostname-override ${why}`,
    ])
    // The check before k3s starts accepts this argument, because existing clusters may already use it.
    expect(firstReservedFlag('k3s', ['--kubelet-arg=node-ip=10.0.0.1'])).toBeNull()
  })

  it('rejects a list item that contains a flag and its value separated by a space', () => {
    expect(errorsIn('args: ["--write-kubeconfig-mode 0644"]')).toEqual([
      errorAt('4 muster.distribution.args.0', 'space', '--write-kubeconfig-mode='),
    ])
  })

  it('accepts --token-ttl, although its name starts with the forbidden flag --token', () => {
    const args = [
      '--tls-san=a',
      '--kubelet-arg=v=2',
      '--token-ttl=1h',
      '--write-kubeconfig-mode',
      '0644',
      '--node-label=a=b',
    ]
    expect(k3sOf(`args: ${JSON.stringify(args)}`)?.server.args).toEqual(args)
  })

  it('rejects a list item that is neither a flag nor the value of the preceding flag', () => {
    for (const word of ['server', 'disable: traefik', '\u2013disable=traefik', '--']) {
      expect(errorsIn(`args: ${JSON.stringify(['--v=1', word, '--debug'])}`)).toEqual([
        errorAt('4 muster.distribution.args.1', 'begin with --', 'all later arguments'),
      ])
    }
  })

  it('rejects a switch with a separate value, but lets a machine with such a configuration join', () => {
    const args = 'args: [--etcd-expose-metrics, "true"]'
    expect(errorsIn(args)).toEqual([errorAt('4 muster.distribution.args.1', 'takes no separate value')])
    expect(read([write(args)], { mayBeMember: true }).newMachineErrors).toEqual([])
  })

  it('removes shell-style quotes around an argument or its value', () => {
    const args = ['--kubelet-arg="max-pods=200"', "--node-label='gpu=true'", '"--debug"']
    expect(k3sOf(`args: ${JSON.stringify(args)}`)?.server.args).toEqual([
      '--kubelet-arg=max-pods=200',
      '--node-label=gpu=true',
      '--debug',
    ])
  })

  it('warns if Traefik is not disabled and muster is configured to listen on port 443', () => {
    const codes = (...args: string[]): string[] => {
      const keys = `listen: [0.0.0.0, "0.0.0.0:443"], distribution: {args: ${JSON.stringify(args)}}`
      const file = files.write('listening.yaml', `muster: {token: ${TOKEN}, ${keys}}\n`)
      return read([file]).warnings.map(({ code }) => code)
    }
    expect(codes()).toContain('listen.ingress')
    expect(codes('--disable=traefik')).not.toContain('listen.ingress')
  })

  it('warns about an argument that contains a secret, and redacts the secret in the printed configuration', () => {
    const config = withKeys(
      `args: ["--etcd-s3", "--etcd-s3-secret-key=${PASSWORD}", "--etcd-s3-session-token", "${PASSWORD}", "--token-ttl=1h"]`,
      `agent: {env: {DB_PASSWORD: ${PASSWORD}, HTTPS_PROXY: "http://me:${PASSWORD}@proxy:3128", NO_PROXY: a.b}}`,
      `hooks: {before: ["curl http://me:${PASSWORD}@proxy"]}`,
    )
    const secrets = config.warnings.filter(({ code }) => code === 'config.secret-in-plan')
    expect(secrets.map(({ message }) => /muster\.distribution\S+(?=:)/.exec(message)?.[0])).toEqual([
      'muster.distribution.args.1',
      'muster.distribution.args.3',
      'muster.distribution.agent.env.DB_PASSWORD',
      'muster.distribution.agent.env.HTTPS_PROXY',
    ])
    const printed = printableConfig(config) + printablePlan(config.settings.cluster)
    expect(printed).not.toContain(PASSWORD)
    expect(printed).toContain('--token-ttl=1h')
    expect(printed).toContain('http://me:[secret]@proxy:3128')
  })

  it('rejects --with-node-id on a new machine, but still accepts the flag on an existing member', () => {
    const file = write('args: [--with-node-id]')
    const { newMachineErrors: newcomerErrors, settings } = read([file], { mayBeMember: true })
    expect(newcomerErrors.map(short)).toEqual([
      errorAt('4 muster.distribution.args.0', '--with-node-id cannot be set', 'plan'),
    ])
    expect(settings.cluster.k3s?.server.args).toEqual(['--with-node-id'])
  })

  it('rejects a label that stops the kubelet, but the daemon starts, because it may join a working cluster', () => {
    const line = 'agent: {args: ["--node-label=node-role.kubernetes.io/worker=true"]}'
    const error = errorAt(
      '4 muster.distribution.agent.args.0',
      'the kubelet does not start',
      'node-role.kubernetes.io/worker',
    )
    expect(errorsIn(line)).toEqual([error])
    expect(read([write(line)], { mayBeMember: true }).newMachineErrors).toEqual([])
  })

  it('lets the owner remove one of two arguments that stop the kubelet', () => {
    const file = write('args: ["--node-taint=a", "--node-taint=b"]')
    const { cluster } = read([file], { mayBeMember: true }).settings
    const { settings } = applyEdits(cluster, [
      { kind: 'remove', key: 'distribution.args', value: '--node-taint=a' },
    ])
    expect(settings.k3s?.server.args).toEqual(['--node-taint=b'])
  })

  it('rejects the environment variable K3S_URL, because muster itself chooses the server to join', () => {
    expect(errorsIn('env: {K3S_URL: "https://other:6443"}')).toEqual([
      errorAt('4 muster.distribution.env.K3S_URL', 'cannot be set', 'initialises'),
    ])
  })
})

describe('validation of the pod and service CIDRs', () => {
  it('rejects a --cluster-cidr that includes an IPv6 range', () => {
    expect(errorsIn('args: ["--cluster-cidr=10.52.0.0/16,fd00:52::/56"]')).toEqual([
      errorAt('4 muster.distribution.args.0', '--cluster-cidr', 'fd00:52::/56', 'IPv4'),
    ])
  })

  const withVpn = (cidr: string, ...lines: readonly string[]): string => {
    const text = ['muster:', `  token: ${TOKEN}`, `  vpn: {cidr: ${cidr}}`, '  distribution:', ...lines]
    return files.write('ranges.yaml', `${text.join('\n')}\n`)
  }

  it('rejects a mesh CIDR that overlaps k3s’ default pod or service range', () => {
    expect(errorsOf([withVpn('10.42.0.0/16')]).map(short)).toEqual([
      errorAt('3 muster.vpn.cidr', 'overlaps', '10.42.0.0/16', 'k3s', 'pods'),
    ])
    expect(errorsOf([withVpn('10.40.0.0/14')]).map(short)).toHaveLength(2)
  })

  it.each([
    ['--cluster-cidr', '["--cluster-cidr=10.86.128.0/17"]', '10.86.128.0/17 for pods', 0],
    ['--service-cidr', '["--disable=x", "--service-cidr", "10.0.0.0/8"]', '10.0.0.0/8 for services', 1],
    [
      'the IPv4 range of a dual-stack --service-cidr',
      '["--cluster-cidr=10.52.0.0/16,fd00::/56", "--service-cidr=10.86.0.0/24,fd01::/112"]',
      '10.86.0.0/24 for services',
      1,
    ],
  ])('reports an error with the line number if %s overlaps the mesh CIDR', (_label, args, what, index) => {
    expect(errorsOf([withVpn('10.86.0.0/16', `    args: ${args}`)]).map(short)).toContainEqual(
      errorAt(`5 muster.distribution.args.${index}`, what, 'overlaps', '10.86.0.0/16', 'mesh'),
    )
  })

  it('accepts k3s’ default pod range as the mesh CIDR if pods and services are configured to use other ranges', () => {
    const args = '    args: ["--cluster-cidr=10.52.0.0/16", "--service-cidr=10.53.0.0/16"]'
    expect(read([withVpn('10.42.0.0/16', args)]).settings.cluster.vpnCidr).toBe('10.42.0.0/16')
  })

  it('accepts a pod range that overlaps the mesh CIDR if vpn.mode is none', () => {
    const text = `muster: {token: ${TOKEN}, vpn: {mode: none}, distribution: {args: ["--cluster-cidr=10.86.0.0/16"]}}`
    expect(read([files.write('none.yaml', text)]).settings.cluster.vpnMode).toBe('none')
  })

  it('rejects a --cluster-cidr that is malformed or overlaps the service range', () => {
    expect(errorsIn('args: ["--cluster-cidr=many"]')).toEqual([
      errorAt('4 muster.distribution.args.0', '--cluster-cidr', 'prefix', '"many"'),
    ])
    expect(errorsIn('args: ["--cluster-cidr=10.43.0.0/16"]')).toEqual([
      errorAt('4 muster.distribution.args.0', 'pods and services overlap', '10.43.0.0/16'),
    ])
  })

  it('rejects a --cluster-cidr in Kairos’ `k3s:` block that overlaps the mesh CIDR, and gives the line number', () => {
    const text = `#cloud-config\nmuster: {token: ${TOKEN}}\nk3s:\n  args: ["--cluster-cidr 10.86.0.0/17"]\n`
    expect(errorsOf([files.write('cloud.yaml', text)]).map(short)).toEqual([
      errorAt('4 k3s.args', '10.86.0.0/17', 'pods', 'overlaps', '10.86.0.0/16', 'mesh'),
    ])
  })
})

describe('reading a configured k3s argument', () => {
  it('strips the trailing newline of a YAML block scalar, but rejects a newline inside the argument', () => {
    const folded = ['args:', '      - >', '        --kubelet-arg=max-pods=200']
    expect(k3sOf(...folded)?.server.args).toEqual(['--kubelet-arg=max-pods=200'])
    expect(errorsIn('args: ["--debug\\nExecStop=/bin/false"]')).toEqual([
      expect.stringContaining('contains a line break'),
    ])
  })
})

describe('reading the k3s download settings', () => {
  const LIST = `${HASH}  k3s\n${OTHER} *dist/k3s-airgap-images-amd64.tar.zst\n`
  const sha = (checksum: string, url = URL_K3S): string | undefined =>
    k3sOf(
      'version: v1.33.10+k3s1',
      `download: {amd64: {url: "${url}", checksum: ${JSON.stringify(checksum)}}}`,
    )?.artefacts[0]?.sha256

  it('accepts a checksum given as a hash, as the text of a checksum list, or as the relative path of a checksum file', () => {
    files.write('sha256sum-amd64.txt', LIST)
    expect([sha(HASH.toUpperCase()), sha(LIST), sha('sha256sum-amd64.txt')]).toEqual([HASH, HASH, HASH])
    // GitHub's release page shows checksums in this format.
    expect(sha(`sha256:${HASH}`)).toBe(HASH)
    expect(sha(LIST, 'https://get.example/a/k3s-airgap-images-amd64.tar.zst?x=1')).toBe(OTHER)
  })

  it('looks up the binary in a checksum list by its official file name if no URL is configured', () => {
    const list = JSON.stringify(`${HASH}  k3s\n${OTHER}  k3s-arm64\n`)
    const settings = k3sOf(
      'version: v1.33.10+k3s1',
      `download: {amd64: {checksum: ${list}}, arm64: {checksum: ${list}}}`,
    )
    expect(settings?.artefacts.map(({ sha256 }) => sha256)).toEqual([HASH, OTHER])
  })

  it.each([
    [
      'the checksum is missing',
      `{url: "${URL_K3S}"}`,
      '5 muster.distribution.download.amd64.url: this download has no checksum, which muster needs to verify the file',
    ],
    [
      'the checksum list does not include the binary’s file name',
      `{url: "https://get.example/other", checksum: "${HASH}  k3s"}`,
      '5 muster.distribution.download.amd64.checksum: has no line for "other"',
    ],
    [
      'the checksum file does not exist',
      `{url: "${URL_K3S}", checksum: missing.txt}`,
      expect.stringMatching(/^5 muster.distribution.download.amd64.checksum: .*missing.txt does not exist$/),
    ],
    [
      'the SHA-256 checksum has 60 digits instead of 64',
      `{url: "${URL_K3S}", checksum: ${HASH.slice(4)}}`,
      '5 muster.distribution.download.amd64.checksum: has 60 digits, but a SHA-256 hash has 64: copy it again',
    ],
    [
      'the checksum is given as a URL',
      `{url: "${URL_K3S}", checksum: "https://get.example/sha256sum-amd64.txt"}`,
      '5 muster.distribution.download.amd64.checksum: must be the hash itself, or a file on this machine, not a URL',
    ],
    [
      'the URL contains a password',
      `{url: "https://me:${PASSWORD}@get.example/k3s", checksum: ${HASH}}`,
      '5 muster.distribution.download.amd64.url: must not contain a user name or password',
    ],
    [
      'the URL uses FTP',
      `{url: "ftp://get.example/k3s", checksum: ${HASH}}`,
      '5 muster.distribution.download.amd64.url: must begin with https:// or http://',
    ],
  ])('rejects the `distribution.download` entry for the k3s binary if %s', (_, amd64, error) => {
    expect(errorsIn('version: v1.33.10+k3s1', `download: {amd64: ${amd64}}`)).toEqual([error])
  })

  it('rejects distribution.download if distribution.version is not set', () => {
    expect(errorsIn(`download: {amd64: {url: "${URL_K3S}", checksum: ${HASH}}}`)).toEqual([
      errorAt('4 muster.distribution.download', 'muster.distribution.version is not set'),
    ])
  })

  it('replaces + with - when deriving the name of an image archive from its URL', () => {
    const url = 'https://get.example/k0s-airgap-bundle-v1.36.1+k0s.0-linux-amd64.tar'
    expect(k3sOf(`images: [{url: "${url}", checksum: ${HASH}}]`)?.images).toEqual([
      { name: 'k0s-airgap-bundle-v1.36.1-k0s.0-linux-amd64.tar', url, sha256: HASH },
    ])
  })

  it('rejects an image archive that has no checksum, has neither URL nor name, or has a duplicate name', () => {
    expect(errorsIn('images: [{url: "https://get.example/i.tar"}]')).toEqual([
      errorAt('4 muster.distribution.images.0', 'no checksum'),
    ])
    expect(errorsIn(`images: [{checksum: ${HASH}}]`)).toEqual([
      errorAt('4 muster.distribution.images.0', 'neither', 'url', 'name'),
    ])
    expect(errorsIn(`images: [{name: a, checksum: ${HASH}}, {name: a, checksum: ${OTHER}}]`)).toEqual([
      '4 muster.distribution.images: names "a" twice',
    ])
  })
})

describe('the URL of an external datastore', () => {
  const ADDRESS = `postgres://k3s:${PASSWORD}@db.example/k3s`

  it('has its password omitted from the printed configuration, the configuration’s JSON form and validation errors', () => {
    const config = withKeys(`external_db: ${ADDRESS}`)
    expect(config.k3s.externalDb?.current?.reveal()).toBe(ADDRESS)
    expect(printableConfig(config) + JSON.stringify(config)).not.toContain(PASSWORD)
    const [error] = errorsOf([write(`external_db: db:${PASSWORD}`)])
    expect(error?.message).toMatch(/mysql:.*postgres:.*nats:.*https:.*http:/)
    expect(JSON.stringify(error)).not.toContain(PASSWORD)
  })

  it('can be read from the file that external_db_file names, and can list several etcd endpoints', () => {
    files.write('database', `# the datastore\n${ADDRESS}\n`)
    expect(withKeys('external_db_file: database').k3s.externalDb?.current?.reveal()).toBe(ADDRESS)
    expect(k3sOf('external_db_file: database')?.external).toBe(true)
    expect(k3sOf('external_db: "https://a:2379,https://b:2379"')?.external).toBe(true)
  })

  it('causes the warning config.secret-readable if the file that contains the URL is world-readable', () => {
    const warned = (config: NodeConfig): string[] => config.warnings.map(({ code }) => code)
    files.write('database', ADDRESS, 0o644)
    expect(warned(withKeys('external_db_file: database'))).toEqual(['config.secret-readable'])
    write(`external_db: ${ADDRESS}`)
    files.chmod('muster.yaml', 0o644)
    expect(warned(read([files.path('muster.yaml')]))).toEqual([
      'config.token-readable',
      'config.secret-readable',
    ])
    files.chmod('muster.yaml', 0o600)
  })

  it.each([
    [
      'both external_db and external_db_file are set',
      ['external_db: postgres://a', 'external_db_file: b'],
      /^5 .*external_db_file: this key names a file with the database URL, but a URL is also set in/,
    ],
    ['external_db_file names a missing file', ['external_db_file: missing'], /missing does not exist$/],
  ])('is rejected if %s', (_, lines, error) => {
    expect(errorsIn(...lines)).toEqual([expect.stringMatching(error)])
  })

  it('is rejected if the value in external_db_file has no URL scheme, and the error does not reveal the value', () => {
    files.write('wrong', PASSWORD)
    const [error] = errorsOf([write('external_db_file: wrong')])
    expect(error?.message).toMatch(/^must begin with/)
    expect(JSON.stringify(error)).not.toContain(PASSWORD)
  })
})

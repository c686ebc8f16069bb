/**
 * Sample files and argument values for the random operator. They cannot affect anything outside the lab: all addresses
 * are lab addresses, all paths are on a lab machine, and the shell commands have no side effects.
 */
import { createHash } from 'node:crypto'
import { stringify } from 'yaml'
import { k3sRelease } from '../k3s/release.ts'
import { DISK_PATH, SHARED_PATH } from '../machines/lab-machine.ts'
import { fileIn } from '../machines/real-program.ts'

export const MACHINES = 4
/** The web server, whose address follows those of the machines. It serves {@link FILES} and receives webhooks. */
export const ORIGIN = `10.77.0.${MACHINES + 1}:8000`
export const SHARED_ADDRESS = '10.77.0.100'

export const FOLDER = `${SHARED_PATH}/origin`
/** The working directory of all commands. */
export const HOME = `${DISK_PATH}/home`
export const OWN_FILE = '/etc/muster/muster.yaml'
export const OPERATOR_KEY = `${HOME}/operator.key`
export const CONTEXT = 'lab'
/** The name of the snapshot that is saved before the first step. */
export const BACKUP = 'first'
export const REAL_K3S = fileIn(process.env, 'K3S_BIN')
const REAL_NEXT = REAL_K3S === null ? null : (fileIn(process.env, 'K3S_BIN_NEXT') ?? REAL_K3S)
/** The binaries in {@link FOLDER}, by file name. Their checksums are in `sha256sum.txt` there. */
export const RELEASES = {
  k3s: await k3sRelease(REAL_K3S, 'v1.33.10+k3s1'),
  'k3s-next': await k3sRelease(REAL_NEXT, 'v1.34.1+k3s1'),
}

const configMap = (name: string, motto: string): string =>
  stringify({
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { name, namespace: 'default' },
    data: { motto },
  })

export const FILES = {
  'shop.yaml': configMap('shop', 'first'),
  'till.yaml': `${configMap('till', 'first')}---\n${configMap('drawer', 'first')}`,
  'images.tar': '\0'.repeat(1_024),
  'secret.txt': 'a secret that is long enough\n',
  's3-keys': 'aws_access_key_id = lab\naws_secret_access_key = secret\n',
  'empty.txt': '',
  hook: 'ok\n',
} as const

const path = (name: string): string => `${FOLDER}/${name}`
const url = (name: string): string => `http://${ORIGIN}/${name}`
const checksum = (name: keyof typeof FILES): string => createHash('sha256').update(FILES[name]).digest('hex')
const published = (name: keyof typeof FILES) => ({ url: url(name), checksum: checksum(name) })

/** Sample configuration files. The lab adds its network token to each. */
export const CONFIGURATIONS = {
  'token-only.yaml': {},
  'first-day.yaml': {
    address: SHARED_ADDRESS,
    remote: {},
    distribution: { args: ['--disable=traefik'] },
  },
  'with-app.yaml': {
    address: SHARED_ADDRESS,
    distribution: { args: ['--disable=traefik'], manifests: [{ file: path('shop.yaml') }] },
  },
} as const

/** Public keys whose private keys do not exist. */
const PUBLIC_KEYS = [
  '12D3KooWMXdAP28BjXFyVsHJFjgwWjpHcp61dwpLeMDEUw5VFMDb',
  '12D3KooWRvsTFVMfwH24Ah7Vb4RxuDQPq36Rr1URQ5duxKeh13jg',
]
const MINISIGN_KEY = Buffer.concat([Buffer.from('Ed'), Buffer.alloc(40, 1)]).toString('base64')
const NODES = Array.from({ length: MACHINES }, (_, i) => `node-${i + 1}`)
const DOWNLOAD = { url: url('k3s'), checksum: path('sha256sum.txt') }
const ARCHITECTURE = process.arch === 'x64' ? 'amd64' : process.arch

type Row<Value> = readonly [about: RegExp, values: readonly Value[]]

/**
 * Sample values for configuration keys. The first row that matches the key's path below `muster` applies, where `[]`
 * stands for a list item. A key needs a row only if neither its type nor config/reference.yaml gives a safe value.
 */
export const FOR_KEYS: readonly Row<unknown>[] = [
  [
    /\.manifests\[\]$/,
    [
      published('shop.yaml'),
      { file: path('till.yaml') },
      { name: 'inline', content: configMap('inline', 'second') },
    ],
  ],
  [/\.images\[\]$/, [published('images.tar')]],
  [/\.download$/, [{ [ARCHITECTURE]: DOWNLOAD }]],
  [/\.download\.\w+$/, [DOWNLOAD]],
  [/^distribution\.version$/, Object.values(RELEASES).map(({ version }) => version)],
  [/\.args\[\]$/, ['--node-label=drawn=true', '--debug']],
  [/\.env$/, [{ GREETING: 'good day' }, { NO_PROXY: '10.77.0.0/16' }]],
  [/\.kubevip$/, [{ eip: '10.77.0.101', image: `${ORIGIN}/kube-vip` }]],
  [/\.labels$/, [{ drawn: 'true' }]],
  [/\.taints\[\]$/, ['drawn=true:PreferNoSchedule']],
  [/\.names\[\]$/, ['node-*', 'node-2']],
  [/^(operators|founders)\[\]$/, [...PUBLIC_KEYS, `reader:${PUBLIC_KEYS[0]}`]],
  [/^os\.keys\[\]$/, [MINISIGN_KEY]],
  [/(hooks\.\w+|health)\[\]$/, ['true', 'echo drawn']],
  [/listen\[\]$/, ['0.0.0.0']],
  [/peers\[\]$/, ['10.77.0.1', '10.77.0.2:7946']],
  [/^remote\.rendezvous\[\]$/, ['10.77.0.1:7952']],
  [/rendezvous\[\]$/, [`/ip4/10.77.0.1/tcp/7950/p2p/${PUBLIC_KEYS[0]}`]],
  [/protocol$/, ['/drawn/kad/1.0.0']],
  [/external_db$/, [`postgres://user:password@${ORIGIN}/k3s`]],
  [/cidr$/, ['10.86.0.0/16', '10.87.0.0/16']],
  [/(address|ip|_node)$/, [SHARED_ADDRESS, '10.77.0.102']],
  [/(host|mirror)$/, [ORIGIN]],
  [/image$/, [`${ORIGIN}/kube-vip`]],
  [/s3$/, [url('bucket/prefix')]],
  [/(url|webhook)$/, [url('hook'), url('missing')]],
  [/checksum$/, [checksum('hook')]],
  [/credentials_file$/, [path('s3-keys')]],
  [/(file|bin|exec)$/, [path('secret.txt'), `${HOME}/missing`]],
  [/(dir|folder|state|socket)$/, [`${HOME}/folder`]],
]

/** Sample values for CLI arguments and flags. Rows are matched against `COMMAND [FLAG] <PLACEHOLDER> DESCRIPTION`. */
export const FOR_SUBCOMMANDS: readonly Row<string>[] = [
  [/--socket </, ['/run/muster.sock']],
  [/--key </, [OPERATOR_KEY]],
  [/--output <|<stick>|> (a new file|the file to write)/, ['made', `${HOME}/made.out`]],
  [/^bundle \w+ <file>/, ['made', `${HOME}/made.out`]],
  [/^operator \w+ <file>/, [OPERATOR_KEY]],
  [/<(key|id)>/, PUBLIC_KEYS],
  [/<(node|old|new|machine)>/, NODES],
  [/<cluster>|^context \w+ <name>/, [CONTEXT, 'other']],
  [/--listen </, ['127.0.0.1:7950']],
  [/--protocol </, ['/drawn/kad/1.0.0']],
  [/--interface </, ['eth0']],
  [/<address>/, ['10.77.0.1', '10.77.0.3:7948']],
  [/<where>/, ['lan', 'mesh', 'vip']],
  [/<command>/, ['true', 'true', 'false']],
  [/<(duration|time)>/, ['2s', '90s', '10m']],
  [/<hours>/, ['00:00-23:59']],
  [/--remote-port </, ['7952']],
  [/--port </, ['7951']],
  [/<(n|number)>/, ['1', '3']],
  [/<size>/, ['1G']],
  [/<arch>/, [ARCHITECTURE]],
  [/<stage>/, ['meshing', 'ready']],
  [/<topic>/, ['status', 'config']],
  [/<text>/, ['because', 'naïve "quoted" $words']],
  [/^image (serve|stick) <image>/, ['made', `${HOME}/made.out`]],
  [/<(system|image)>/, [`docker://${ORIGIN}/system:1`, `${url('hook')}@sha256:${checksum('hook')}`]],
  [/<(directory|folder)>/, [`${HOME}/folder`]],
  [/^forward <target>/, ['node-2:7946', 'svc/till:80']],
  [/^(exec-credential|api-proxy) <host>/, ['127.0.0.1']],
  [/^kubectl <args>/, ['version']],
  [/--(url|repo) </, [url('hook')]],
  [/<claim>/, ['default/till']],
  [/<backup>/, [BACKUP]],
  [/<(name|version)>/, ['shop', 'till', 'inline']],
  [/binary/, [path('k3s-next'), path('k3s'), RELEASES['k3s-next'].version]],
  [/^token .*> (the|file with the) token|--token-file </, [path('token'), '-']],
  [/manifest|^app /, [path('shop.yaml'), path('till.yaml'), url('shop.yaml')]],
  [/config/, [OWN_FILE, ...Object.keys(CONFIGURATIONS).map(path)]],
  [/file/, [path('secret.txt')]],
]

/** Fallback values for arguments that no row matches. */
export const FALLBACK_ARGUMENTS: readonly string[] = ['Drawn', '1', '10s', `${HOME}/folder`, url('hook')]

/** Invalid values. None names a host, an image or a program, so none can reach outside the lab. */
export const INVALID_ARGUMENTS: readonly string[] = [
  '',
  '-1',
  '1E99',
  'Two Words',
  'Two\nLines',
  'Ünïcode…',
  'X'.repeat(300),
  'NULL',
  '[]',
  '{',
  '[[A]]',
  '{A: B}',
  '*A',
  HOME,
  `${HOME}/missing/file`,
  path('empty.txt'),
  path('images.tar'),
]

export const samplesFor = <Value>(rows: readonly Row<Value>[], text: string): readonly Value[] | null =>
  rows.find(([about]) => about.test(text))?.[1] ?? null

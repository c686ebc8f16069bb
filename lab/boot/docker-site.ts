/**
 * An owner's computer with a private Docker engine and a registry that requires a password, and one virtual machine.
 * Container builds reach only Debian's mirror, and the machine reaches only the registry.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { stringify } from 'yaml'
import { startEngine } from '../compose/engine.ts'
import { createAuthority, sign } from '../kubernetes/pki.ts'
import { freePort } from '../machines/free-port.ts'
import { until } from '../machines/until.ts'
import { REGISTRY, startLan } from './lan.ts'
import { SerialLogin } from './login.ts'
import { QemuMachine } from './qemu.ts'

export const PASSWORD = 'sesame'
/** The registry accepts only bcrypt hashes. */
const HTPASSWD = 'robot:$2b$04$lnyJxHhHWqrC6y7PEv6mKOs25kcO9UoNH7SXmSzrh7eN0LTJICdna\n'
const MIRROR = 'deb.debian.org'
/** The options of `docker build` that lead to the mirror. */
export const BUILD_NETWORK = `--network host --add-host ${MIRROR}:127.0.0.1`
const SLOW = { timeoutMs: 1_800_000, everyMs: 15_000 }

export interface DockerSite extends AsyncDisposable {
  /** The registry's address on this computer. */
  readonly registry: string
  /** The address of the machine's remote API on this computer. */
  readonly address: string
  /** The cloud-config entry of the account for `logIn`. */
  readonly user: object
  readonly login: SerialLogin
  write(path: string, text: string): void
  /** Runs a command line in the owner's directory, and returns both outputs. Throws if the command fails. */
  type(line: string): Promise<string>
  /** Repeats a command line until it succeeds. */
  retry(line: string): Promise<string>
  /** Boots a disk image, after powering off the previous machine. */
  boot(disk: string): Promise<QemuMachine>
  /** Waits for a login prompt, and becomes root. */
  logIn(): Promise<void>
}

export async function startDockerSite(): Promise<DockerSite> {
  await using stack = new AsyncDisposableStack()
  const directory = mkdtempSync('/var/tmp/muster-docker-')
  stack.defer(() => rmSync(directory, { recursive: true, force: true }))
  const at = (path: string): string => join(directory, path)
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(at(path)), { recursive: true })
    writeFileSync(at(path), text)
  }
  const start = ([program = '', ...args]: readonly string[]): void => {
    const running = execa(program, args, { cwd: directory, stdio: 'ignore', reject: false })
    stack.defer(() => void running.kill())
  }
  const engine = await startEngine(at('engine'))
  stack.defer(engine.stop)
  const forwardFromEngine = (host: string, port: number): void => {
    const outside = `nsenter --net --target ${process.pid} busybox nc ${host} ${port}`
    start([...engine.enter, ...`busybox nc -ll -p ${port} -e ${outside}`.split(' ')])
  }
  const port = await freePort()
  const registry = `127.0.0.1:${port}`
  await configureRegistry(registry, write)
  start(['docker-registry', 'serve', 'registry/config.yml'])
  forwardFromEngine('127.0.0.1', port)
  forwardFromEngine(MIRROR, 80)
  for (const [path, text] of Object.entries(SerialLogin.FILES)) write(`os/files/${path}`, text)

  const env = { ...engine.env, DOCKER_CONFIG: at('docker'), MUSTER_CONTEXTS: at('contexts.yaml') }
  const type = async (line: string): Promise<string> =>
    (await execa('sh', ['-ec', line], { cwd: directory, env, stdin: 'ignore', all: true })).all
  const retry = async (line: string): Promise<string> =>
    (await until(line, async () => ({ output: await type(line) }), SLOW)).output
  await retry(`docker login --username robot --password-stdin ${registry} <registry-password`)
  const passwd = await type(`openssl passwd -6 ${PASSWORD}`)
  const lan = stack.use(await startLan(1, port))
  const login = stack.use(await SerialLogin.at(at('login')))
  let machine: QemuMachine | undefined
  stack.defer(() => machine?.cutPower())
  const owned = stack.move()
  return {
    ...{ registry, login, write, type, retry },
    address: lan.forwards[0] ?? '',
    user: { name: 'anna', groups: ['admin'], passwd, lock_passwd: false },
    async boot(disk) {
      await machine?.cutPower()
      const devices = [...lan.nicArguments(1), ...login.devices]
      const board = { hasBasicCpu: true, hasScreen: true, rebootsCold: true }
      machine = await QemuMachine.on(directory, at(disk), {
        ...board,
        memoryMiB: 2_048,
        diskGiB: 30,
        devices,
      })
      await machine.powerOn()
      return machine
    },
    logIn: async () => void (await login.logIn('anna', PASSWORD)),
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  }
}

async function configureRegistry(addr: string, write: DockerSite['write']): Promise<void> {
  const authority = await createAuthority('registry')
  const hosts = ['127.0.0.1', REGISTRY]
  const { crt, key } = await sign(authority, { commonName: 'registry', hosts, uses: ['server'] })
  const config = stringify({
    version: 0.1,
    storage: { filesystem: { rootdirectory: 'registry/storage' } },
    auth: { htpasswd: { realm: 'lab', path: 'registry/passwords' } },
    http: { addr, tls: { certificate: 'registry/crt', key: 'registry/key' } },
  })
  const files = { 'config.yml': config, 'ca.pem': authority.crt, passwords: HTPASSWD, crt, key }
  for (const [name, text] of Object.entries(files)) write(`registry/${name}`, text)
  write('registry-password', `${PASSWORD}\n`)
}

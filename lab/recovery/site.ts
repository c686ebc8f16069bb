/** The lab for disaster recovery: three servers, three replacements, a trial machine, SeaweedFS and a client. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Request } from '../bench/apps/client.ts'
import { type RealParts, realParts } from '../bench/apps/shop.ts'
import { supplyAddOns, WITH_ADD_ONS } from '../k3s/with-add-ons.ts'
import { configuration, newToken } from '../machines/configuration.ts'
import type { ExecResult, LabHost } from '../machines/host.ts'
import { createLab, type Lab } from '../machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../machines/lab-machine.ts'
import type { MusterProgram } from '../machines/program.ts'
import { fileIn } from '../machines/real-program.ts'
import { until } from '../machines/until.ts'

export const ADDRESS = '10.77.0.100'
export const APPS = ['shop', 'menu', 'till']
export const TIMEOUT_MS = 900_000
const KEYS = 'export AWS_ACCESS_KEY_ID=shop\nexport AWS_SECRET_ACCESS_KEY=a-secret-of-the-lab\n'

type Programs = RealParts & { readonly weed: string; readonly helm: string }

export function recoveryPrograms(env: NodeJS.ProcessEnv): Programs | null {
  const [parts, weed, helm] = [realParts(env), fileIn(env, 'WEED_BIN'), fileIn(env, 'HELM_BIN')]
  return parts && weed && helm ? { ...parts, weed, helm } : null
}

export interface RecoverySite {
  readonly lab: Lab
  readonly programs: Programs
  /** The servers of the cluster that is in service. */
  servers: readonly LabHost[]
  /** The numbered rows that the `till` app had written before its last volume backup. */
  rows: string
  readonly requests: Request[]
  log(line: string): void
}

export async function outputOf(running: Promise<ExecResult>): Promise<string> {
  const { exitCode, stdout, stderr } = await running
  assert.equal(exitCode, 0, `${stdout}\n${stderr}`)
  return stdout
}

export const eventually = <T>(what: string, poll: () => T | Promise<T>) =>
  until(what, poll, { timeoutMs: TIMEOUT_MS, everyMs: 2_000 })

export async function createRecoverySite(
  program: MusterProgram,
  programs: Programs,
  log: RecoverySite['log'],
): Promise<RecoverySite> {
  const backups = { s3: 'http://10.77.0.8:8333/backups/shop-12', s3_credentials_file: `${SHARED_PATH}/keys` }
  const configWith = (token: string, more: Record<string, unknown>): string =>
    configuration({ token, distribution: 'k3s', settings: { bin: programs.k3s, args: WITH_ADD_ONS }, more })
  const token = await newToken(program, 3, 'shop-12')
  const lab = await createLab({
    name: 'recovery',
    hosts: 7,
    program,
    config: configWith(token, { backups }),
    ownDirectories: ['/etc', '/var/lib', '/var/log'],
  })
  lab.share('keys', KEYS)
  lab.share('live-token', token)
  lab.share(
    'drill.yaml',
    configWith(await newToken(program, 1, 'drill'), {
      address: ADDRESS,
      backups: { ...backups, drill: true },
    }),
  )
  await supplyAddOns(lab, programs.images)
  const provider = await lab.addHost()
  const flags = `-dir=${DISK_PATH} -ip=${provider.address} -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=64`
  provider.spawn(['sh', '-c', `${KEYS}exec ${programs.weed} server -s3 ${flags} >${DISK_PATH}/weed.log 2>&1`])
  await eventually('the bucket exists', async () => {
    const shell = [
      programs.weed,
      'shell',
      `-master=${provider.address}:9333`,
      `-filer=${provider.address}:8888`,
    ]
    const { stdout } = await provider.exec(shell, {
      input: 's3.bucket.create -name backups\ns3.bucket.list\n',
    })
    return /backups\s+size/.test(stdout)
  })
  const customer = await lab.addHost()
  lab.boostCpu(customer)
  const [file, ...args] = customer.access.inside([
    process.execPath,
    join(import.meta.dirname, '../bench/apps/client.ts'),
    ADDRESS,
    ...APPS,
  ])
  const requests: Request[] = []
  createInterface(spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] }).stdout).on('line', (line) =>
    requests.push(JSON.parse(line)),
  )
  return { lab, programs, servers: lab.hosts.slice(0, 3), rows: '', requests, log }
}

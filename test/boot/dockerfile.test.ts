/**
 * Follows docs/dockerfile.md with Docker, a registry and QEMU. The machine runs no Kubernetes, and the lab starts QEMU
 * itself, on a network without a way out.
 */
import { randomBytes } from 'node:crypto'
import { afterAll, afterEach, beforeAll, expect } from 'vitest'
import { parse, stringify } from 'yaml'
import { BUNDLED, SOURCES } from '../../lab/boot/built-disk.ts'
import { BUILD_NETWORK, type DockerSite, PASSWORD, startDockerSite } from '../../lab/boot/docker-site.ts'
import { REGISTRY } from '../../lab/boot/lan.ts'
import type { QemuMachine } from '../../lab/boot/qemu.ts'
import { block, command, fillPlaceholders, shownFile } from '../../lab/manual/pages.ts'
import { type OciDescriptor, totalLayerBytes } from '../../src/host/os/images/oci.ts'
import { stepsOf } from './steps.ts'

const PAGE = 'docs/dockerfile.md'
const EXAMPLE = 'registry.example.org'
const MUSTER = BUNDLED.join(' ')
const PATIENT = '--yes --health-deadline 1h --timeout 1h'
const step = stepsOf(3_600_000)

let site: DockerSite
let machine: QemuMachine
let token: string

beforeAll(async () => {
  site = await startDockerSite()
})
afterEach(({ task }) => {
  if (task.result?.state === 'fail') process.stderr.write(machine?.console.slice(-4_000) ?? '')
})
afterAll(() => site?.[Symbol.asyncDispose]())

const fromPage = (
  beginning: string,
  values: Readonly<Record<string, string>> = {},
  muster = MUSTER,
): string =>
  fillPlaceholders(command(PAGE, beginning).text, values).replace(/^(sudo )?scripts\/muster/, muster)

/** Writes the page's cloud-config with a login. The registry has one address for the machine and one for the build. */
function writeConfig(image: object): void {
  const [entry] = parse(shownFile(PAGE, '#cloud-config')).muster.os.registries
  const registries = [REGISTRY, site.registry].map((host) => ({ ...entry, host, ca_file: 'registry/ca.pem' }))
  const muster = { token, distribution: { kind: 'none' }, os: { registries } }
  site.write('machines.yaml', `#cloud-config\n${stringify({ image, users: [site.user], muster })}`)
}

const upgradeToV2 = (): Promise<string> =>
  site.type(`${fromPage('scripts/muster --cluster vm upgrade', { [EXAMPLE]: REGISTRY })} ${PATIENT}`)

const upgradeTo = (disk: string, options = `--wait ${PATIENT}`): Promise<string> =>
  site.type(`${MUSTER} --cluster vm upgrade ./${disk} --accept-downtime ${options}`)

async function buildFrom(from: string, disk: string, more: object = {}): Promise<string> {
  writeConfig({ from, ...more })
  return await site.type(`${MUSTER} image build machines.yaml --one-machine --output ${disk}`)
}

const buildV3 = (): Promise<string> => {
  const { from } = parse(shownFile(PAGE, 'from:').replace(EXAMPLE, site.registry)).image
  return buildFrom(from, 'v3.img', { kernel_args: ['init=/bin/false'] })
}

step('the build exports an archive without the token, which skopeo and Docker read', async () => {
  expect(block(PAGE, 'scripts/muster token new').length).toBeLessThanOrEqual(8)
  token = await site.type(`${fromPage('scripts/muster token new', {}, SOURCES.join(' '))} 2>/dev/null`)
  writeConfig({ ...parse(shownFile(PAGE, '#cloud-config')).image, files: 'os/files' })
  await site.type(fromPage('sudo scripts/muster image build', {}, SOURCES.join(' ')))
  await site.type('mkdir base && tar -C base -xf base.tar && zcat -f base/blobs/sha256/* >base/plain')
  expect(await site.type(`cat base.tar base/plain | grep -caF ${token} || true; rm -r base`)).toBe('0')
  expect(JSON.parse(await site.type('skopeo inspect oci-archive:base.tar'))).toMatchObject({ Os: 'linux' })
  expect(await site.type(fromPage('docker load'))).toContain('localhost/muster-os:latest')
})

step('the example Dockerfile builds, and finishing its image again adds less than 100 kB', async () => {
  const v2 = `${site.registry}/shop/os:v2`
  site.write('os/Dockerfile', shownFile(PAGE, 'FROM', 'dockerfile'))
  // Debian 12's Docker has no Buildx.
  await site.type(fromPage('docker build', { '--push': BUILD_NETWORK, [EXAMPLE]: site.registry }))
  await site.type(`docker push ${v2}`)
  site.write('again/Dockerfile', `FROM ${v2}\nRUN muster image finish\n`)
  await site.type('docker build --network none --tag again again')
  const sizes = await site.type('docker history --human=false --format {{.Size}} again')
  expect.soft(Number.parseInt(sizes, 10)).toBeLessThan(100_000)
})

step('changing a file of 1 kB in the example Dockerfile adds less than 100 kB to the registry', async () => {
  const image = `${site.registry}/shop/os:small`
  site.write(
    'small/Dockerfile',
    shownFile(PAGE, 'FROM', 'dockerfile').replace('RUN muster', 'COPY motd /etc/\n$&'),
  )
  const pushLayers = async (): Promise<OciDescriptor[]> => {
    site.write('small/motd', randomBytes(500).toString('hex'))
    await site.type(`docker build ${BUILD_NETWORK} --tag ${image} small && docker push ${image}`)
    return JSON.parse(await site.type(`skopeo inspect --raw --tls-verify=false docker://${image}`)).layers
  }
  const known = (await pushLayers()).map(({ digest }) => digest)
  const added = (await pushLayers()).filter(({ digest }) => !known.includes(digest))
  expect(added).not.toEqual([])
  expect.soft(totalLayerBytes(added)).toBeLessThan(100_000)
})

step('the machine boots v1, and has the registry’s password in /oem', async () => {
  await site.type(fromPage('truncate'))
  machine = await site.boot('vm.img')
  await site.logIn()
  const here = { '127.0.0.1': site.address, '~/.config/muster': '$PWD' }
  await site.retry(`${fromPage('scripts/muster context add', here)} --yes`)
  expect(await site.login.run('cat /oem/registries/1.password')).toBe(PASSWORD)
  expect(await site.login.run('uname -r; cat /etc/hosts')).toMatch(/cloud.*127\.0\.0\.1\slocalhost/s)
})

step('another disk from the same system counts as the image that the machine runs', async () => {
  await buildFrom('vm.img', 'other.img')
  const dryRun = `${MUSTER} --cluster vm upgrade ./other.img --accept-downtime --dry-run`
  expect(await site.retry(dryRun)).toContain('nothing to change')
})

step('the upgrade to v2 brings another kernel and a kernel argument', async () => {
  expect(await upgradeToV2()).toContain('the machines run v2')
  await site.logIn()
  expect(await site.login.run('uname -r')).toMatch(/\d-amd64$/)
  expect(await site.login.run('cat /proc/cmdline')).toContain('iommu=pt')
  await site.login.run('echo kept >/var/lib/vnstat/note; sync')
})

step('repeating the upgrade does not reboot the machine', async () => {
  const { boots } = machine
  expect(await upgradeToV2()).toContain('the machines run v2')
  expect(machine.boots).toBe(boots)
})

step('an upgrade back to v1 warns that it would drop the kernel argument', async () => {
  expect.soft(await upgradeTo('other.img', '--dry-run')).toContain('drops these kernel arguments: iommu=pt')
})

step('a v3 with a bad kernel argument falls back to v2, which still has its data', async () => {
  await buildV3()
  await expect(upgradeTo('v3.img')).rejects.toThrow(/halted/)
  expect(machine.console).toMatch(/active\.img.*init=\/bin\/false/)
  await site.logIn()
  expect(await site.login.run('cat /proc/cmdline')).toMatch(/passive\.img.* iommu=pt upgrade_failure/)
  expect(await site.login.run('cat /var/lib/vnstat/note')).toBe('kept')
})

step('v3 is refused, even after it was built again', async () => {
  await buildV3()
  await expect(upgradeTo('v3.img')).rejects.toThrow('--retry')
})

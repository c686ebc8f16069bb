/** A fleet folder's bucket, webhook and heartbeat, with the real routes, a fake S3 server and a receiver on loopback. */
import { expect, it } from 'vitest'
import { S3_CREDENTIALS, S3_REGION } from '../../../lab/s3/bucket.ts'
import { CLAIM_ROUTES, VOLUME_ROUTES } from '../../../src/features/volumes/api.ts'
import { type BoundRoute, bindRoutes } from '../../../src/host/api/routing.ts'
import { Screen } from '../../cli/run.ts'
import { bucketAt } from '../backups/served-bucket.ts'
import { sealedCluster, startReceiver } from '../sealed-settings/sealed-cluster.ts'
import { commandsOf, exits, FLEET, failOnNewApp, NEW_APP, prints, setUp } from './fake-fleet.ts'

async function withSealedSettings(otherRoutes: readonly BoundRoute[] = []) {
  const fleet = await setUp()
  for (const site of [fleet.a, fleet.b]) {
    const { server, apply } = await sealedCluster(site.view().status)
    site.extension = { routes: [...server.routes, ...otherRoutes], apply }
    await site.api.close()
    site.listen()
  }
  const { port } = await bucketAt()
  fleet.write('keys', S3_CREDENTIALS)
  return {
    ...fleet,
    bucket: `bucket: {url: 'http://127.0.0.1:${port}/backups', region: ${S3_REGION}, credentials: keys}\n`,
  }
}

it('the preview groups the sites that get the same bucket, and names the key and its source', async () => {
  const { bucket, write, apply } = await withSealedSettings()
  write('fleet.yaml', `waves: [{name: all, sites: [a, b]}]\n${bucket.replace(', credentials: keys', '')}`)
  const { stdout } = await apply('--dry-run', new Screen(), {
    AWS_ACCESS_KEY_ID: 'ADMIN1234',
    AWS_SECRET_ACCESS_KEY: 'x',
  })
  expect(stdout).toMatch(
    / {2}a, b:\n {4}bucket: none → .*\/SITE .*\n {4}the key …1234 comes from the environment/,
  )
})

it('a new key for the same bucket reaches all waves while the release fails, but another bucket or an unapproved temporary key does not', async () => {
  const { a, b, bucket, write, apply } = await withSealedSettings()
  write('fleet.yaml', FLEET + bucket)
  expect(await apply()).toEqual(exits(0))
  failOnNewApp(a)
  write('till.yaml', NEW_APP)
  write('keys', `${S3_CREDENTIALS}\naws_session_token = new`)
  expect([await apply(), b.commands.length]).toEqual([exits(1, '--allow-temporary-credentials'), 1])
  expect(await apply('--yes --allow-temporary-credentials')).toEqual(
    exits(1, 'b: the bucket has its new key'),
  )
  write('fleet.yaml', FLEET + bucket.replace('backups', 'backups/moved'))
  expect([await apply(), commandsOf(b)]).toEqual([exits(1, 'Job x'), 'sealed-setting,sealed-setting'])
})

it('a closing site’s apps are retired before its bucket is removed', async () => {
  const { b, bucket, write, apply } = await withSealedSettings()
  write('fleet.yaml', FLEET + bucket)
  await apply()
  write('fleet.yaml', `${FLEET}${bucket}sites: {b: {bucket: none, retire: till}}`)
  expect([await apply(), commandsOf(b)]).toEqual([
    exits(0),
    'sealed-setting,manifest,manifest,sealed-setting',
  ])
})

it('a closing site keeps its bucket until the final backups of its deleted claims are off site', async () => {
  const claim = 'shop/till'
  const claims = [{ claim, parents: [], isDeleted: true, isInUse: false, error: null }]
  const notCopied = [{ claim, message: 'the last backup is missing from the bucket', hint: '' }]
  const { b, bucket, write, apply } = await withSealedSettings(
    bindRoutes(
      { claims: CLAIM_ROUTES.claims, localVolumes: VOLUME_ROUTES.localVolumes },
      {
        claims: () => ({ ok: true, claims }),
        localVolumes: () => ({ ok: true, volumes: [], unsaved: [], notCopied }),
      },
    ),
  )
  const waves = 'waves: [{name: all, sites: [a, b], soak: 0s}]\nsettings: {volume_backups: 1h}\n'
  write('fleet.yaml', waves + bucket)
  await apply()
  write('fleet.yaml', `${waves}bucket: none`)
  expect(await apply('--yes --only a --skip-volume-backup')).toEqual(exits(0))
  expect(await apply()).toEqual(exits(1, 'b: the bucket stays, because the final backup of shop/till'))
  claims.pop()
  expect(await apply()).toEqual(exits(1, 'b: the bucket stays, because the last backup is missing'))
  expect(commandsOf(b)).toBe('sealed-setting,config')
  notCopied.pop()
  expect([await apply(), commandsOf(b)]).toEqual([exits(0), 'sealed-setting,config,sealed-setting'])
})

it('temporary credentials in the environment get a warning, and do not replace the permanent key', async () => {
  const { a, bucket, write, apply } = await withSealedSettings()
  write('fleet.yaml', FLEET + bucket.replace(', credentials: keys', ''))
  const env = { AWS_ACCESS_KEY_ID: 'lab-key', AWS_SECRET_ACCESS_KEY: 'lab/secret+key' }
  expect(await apply('--yes', new Screen(), env)).toEqual(exits(0))
  const { code, stderr } = await apply('--yes', new Screen(), { ...env, AWS_SESSION_TOKEN: 'token' })
  expect(stderr).toMatch(/warning: the credentials in the environment .* temporary.*--allow-temporary/s)
  expect([code, commandsOf(a)]).toEqual([1, 'sealed-setting'])
})

it('a webhook that answers with 429 delays no app, is retried after the waves, and is reported if it stays busy', async () => {
  const { a, b, write, apply } = await withSealedSettings()
  const { host } = await startReceiver((path) => [
    path === '/hook' && b.manifestOf('till') === NEW_APP ? 200 : 429,
    '',
  ])
  const applyWith = (path: string) =>
    apply('--yes', new Screen(), { MUSTER_WEBHOOK_URL: `http://${host}/${path}` })
  write('fleet.yaml', `${FLEET}webhook: {format: slack}`)
  write('till.yaml', NEW_APP)
  expect(await applyWith('hook')).toEqual(prints(0, '2 passed'))
  expect([a, b].map(commandsOf)).toEqual(['manifest,sealed-setting', 'manifest,sealed-setting'])
  expect(await applyWith('busy')).toEqual(prints(8, '429 (the receiver is busy: try again later)\n2 blocked'))
})

it('each site pings its own heartbeat URL, and two sites cannot share one', async () => {
  const { write, apply } = await withSealedSettings()
  const { host, requests } = await startReceiver()
  write('fleet.yaml', `${FLEET}heartbeat: {url_file: ping}`)
  write('ping', `http://${host}/key`)
  expect(await apply()).toEqual(exits(2, 'b and a have the same URL'))
  write('ping', `http://${host}/key/{site}\r\n`)
  expect([await apply(), ...new Set(requests)]).toEqual([exits(0), 'GET /key/a', 'GET /key/b'])
})

/** `node main.ts BUCKET PORT`: an S3 server on a machine of the lab. */
import { S3Fake } from './bucket.ts'

const [, , name = '', port = ''] = process.argv
new S3Fake(name).server.listen(Number(port), '0.0.0.0')

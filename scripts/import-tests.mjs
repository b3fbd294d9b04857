// Runs several test files in this process. The environment variable TEST_FILES lists the files,
// separated by spaces.
import { pathToFileURL } from 'node:url';
import { t } from 'tap';

for (const file of process.env.TEST_FILES.split(' ')) {
  t.comment(`file: ${file}`);
  await import(pathToFileURL(file).href);
}

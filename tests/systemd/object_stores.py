"""MinIO and Azurite on the hosts' network."""

import os
import subprocess
import urllib.request

import buckets
from hosts import GATEWAY

S3 = f"http://{GATEWAY}:9000"
AZURE = f"http://{GATEWAY}:10000"
SECRET = "hush-$hush"
KEYS = f"AWS_ACCESS_KEY_ID=farshore\nAWS_SECRET_ACCESS_KEY='{SECRET}'\nAZURE_STORAGE_ACCOUNT_KEY={buckets.KEY}\n"


def in_s3(prefix, keys="keys"):
    return f"store=s3://{buckets.BUCKET}/{prefix}&endpoint={S3}&credentials={keys}"


def in_azure(prefix):
    return f"store=az://{buckets.BUCKET}/{prefix}&endpoint={AZURE}/{buckets.ACCOUNT}&account={buckets.ACCOUNT}&credentials=keys"


def start(work):
    """They end with the test's process namespace."""
    os.environ["no_proxy"] = "*"
    (work / "minio" / buckets.BUCKET).mkdir(parents=True)
    env = os.environ | {"MINIO_ROOT_USER": "farshore", "MINIO_ROOT_PASSWORD": SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    minio = subprocess.Popen(["minio", "server", "--quiet", "--address", f"{GATEWAY}:9000", work / "minio"], env=env)
    options = ["--location", work / "azure", "--silent", "--disableTelemetry", "--skipApiVersionCheck"]
    azurite = buckets.start(work, "azure", "azurite-blob", "--blobHost", GATEWAY, *options)
    buckets.create(azurite, buckets.azure_request(AZURE))
    buckets.create(minio, urllib.request.Request(f"{S3}/minio/health/live"))

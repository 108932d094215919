// The stand-in for libnvidia-ml.so.1, with the functions that tell a card's health.
#include "stub.c"

struct pair {
	int found;
	unsigned a, b;
};

static void put_pair(void *arg, const char *line) {
	struct pair *p = arg;
	p->found = sscanf(line, "%*s %*s %u %u", &p->a, &p->b) > 0;
}

// BEGIN_PAIR reads the numbers of the device's line that begins with the word into p.
#define BEGIN_PAIR(h, word) \
	struct pair p = {0}; \
	BEGIN_DEVICE(h) \
	if (!ret) lines(word, d, put_pair, &p); \
	if (!ret && !p.found) ret = NVML_ERROR_NOT_SUPPORTED;

EXPORT nvmlReturn_t nvmlDeviceGetTotalEccErrors(nvmlDevice_t h, nvmlMemoryErrorType_t type, nvmlEccCounterType_t counter, unsigned long long *n) {
	BEGIN_PAIR(h, "ecc")
	*n = type == NVML_MEMORY_ERROR_TYPE_UNCORRECTED && counter == NVML_VOLATILE_ECC ? p.a : p.b;
	END
}

EXPORT nvmlReturn_t nvmlDeviceGetRemappedRows(nvmlDevice_t h, unsigned *corrected, unsigned *uncorrected, unsigned *pending, unsigned *failed) {
	BEGIN_PAIR(h, "remap")
	*corrected = *uncorrected = 1, *pending = p.a, *failed = p.b;
	END
}

EXPORT nvmlReturn_t nvmlDeviceGetRetiredPagesPendingStatus(nvmlDevice_t h, nvmlEnableState_t *pending) {
	BEGIN_PAIR(h, "retiring")
	*pending = (nvmlEnableState_t)p.a;
	END
}

EXPORT nvmlReturn_t nvmlDeviceGetComputeMode(nvmlDevice_t h, nvmlComputeMode_t *mode) {
	BEGIN_PAIR(h, "computemode")
	*mode = (nvmlComputeMode_t)p.a;
	END
}

EXPORT nvmlReturn_t nvmlDeviceGetGpuFabricInfo(nvmlDevice_t h, nvmlGpuFabricInfo_t *info) {
	BEGIN_PAIR(h, "fabric")
	info->state = p.a, info->status = (nvmlReturn_t)p.b;
	END
}

// As in NVIDIA's library, the call succeeds although a field is not supported.
EXPORT nvmlReturn_t nvmlDeviceGetFieldValues(nvmlDevice_t h, int n, nvmlFieldValue_t *fields) {
	struct pair p = {0};
	BEGIN_DEVICE(h)
	if (!ret) lines("recovery", d, put_pair, &p);
	for (int i = 0; !ret && i < n; i++) {
		int known = p.found && fields[i].fieldId == NVML_FI_DEV_GET_GPU_RECOVERY_ACTION;
		fields[i].nvmlReturn = known ? NVML_SUCCESS : NVML_ERROR_NOT_SUPPORTED;
		fields[i].valueType = NVML_VALUE_TYPE_UNSIGNED_INT;
		fields[i].value.uiVal = known ? p.a : 1;
	}
	END
}

static int registered[MAX + 1], delivered;

EXPORT nvmlReturn_t nvmlEventSetCreate(nvmlEventSet_t *set) { memset(set, 1, sizeof *set); BEGIN END }

EXPORT nvmlReturn_t nvmlDeviceRegisterEvents(nvmlDevice_t h, unsigned long long types, nvmlEventSet_t set) {
	(void)set;
	BEGIN_DEVICE(h)
	if (!ret) registered[*(uintptr_t *)&h] = types == nvmlEventTypeXidCriticalError;
	END
}

// Each line with an Xid is delivered once, if its device is registered.
EXPORT nvmlReturn_t nvmlEventSetWait_v2(nvmlEventSet_t set, nvmlEventData_t *event, unsigned timeout) {
	(void)set, (void)timeout;
	BEGIN
	FILE *f = open_file();
	char line[512], uuid[NVML_DEVICE_UUID_V2_BUFFER_SIZE];
	ret = NVML_ERROR_TIMEOUT;
	for (int n = 0; ret && f && fgets(line, sizeof line, f);) {
		if (sscanf(line, "xid %95s %llu", uuid, &event->eventData) != 2 || n++ < delivered) continue;
		delivered++;
		event->device = handle_of(uuid), event->eventType = nvmlEventTypeXidCriticalError;
		if (registered[*(uintptr_t *)&event->device]) ret = NVML_SUCCESS;
	}
	if (f) fclose(f);
	END
}
